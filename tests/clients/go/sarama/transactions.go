package main

import (
	"github.com/IBM/sarama"

	"highwater/interop/checks"
)

type transactional struct {
	producer sarama.SyncProducer
	topic    string
}

func (client *client) Transactional(topic string) (checks.Transactional, error) {
	config := client.config()
	config.Producer.RequiredAcks = sarama.WaitForAll
	config.Producer.Return.Successes = true
	config.Producer.Idempotent = true
	config.Producer.Transaction.ID = topic
	config.Net.MaxOpenRequests = 1
	producer, err := sarama.NewSyncProducer(client.addresses, config)
	return transactional{producer, topic}, err
}

func (it transactional) Write(value string, offset int64) error {
	if err := it.producer.BeginTxn(); err != nil {
		return err
	}
	_, _, err := it.producer.SendMessage(message(it.topic, checks.Record{Value: []byte(value)}))
	if err != nil || offset == 0 {
		return err
	}
	offsets := map[string][]*sarama.PartitionOffsetMetadata{it.topic: {{Offset: offset}}}
	return it.producer.AddOffsetsToTxn(offsets, it.topic)
}

func (it transactional) End(commits bool) error {
	if commits {
		return it.producer.CommitTxn()
	}
	return it.producer.AbortTxn()
}

func (it transactional) Close() { it.producer.Close() }
