package main

import (
	"context"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"highwater/interop/checks"
)

type transactional struct{ *kgo.Client }

func (client *client) Transactional(topic string) (checks.Transactional, error) {
	producer, err := client.open(kgo.TransactionalID(topic), kgo.DefaultProduceTopic(topic))
	if err == nil {
		_, _, err = producer.ProducerID(context.Background())
	}
	return transactional{producer}, err
}

func (it transactional) Write(value string, _ int64) error {
	if err := it.BeginTransaction(); err != nil {
		return err
	}
	return it.ProduceSync(context.Background(), kgo.StringRecord(value)).FirstErr()
}

func (it transactional) End(commits bool) error {
	return it.EndTransaction(context.Background(), kgo.TransactionEndTry(commits))
}

// The consume-transform-produce loop that tests/matrix/workloads/transactions.py describes and runs.
func copier(bootstrap []string, protocol, prefix string) error {
	ctx := context.Background()
	session, err := kgo.NewGroupTransactSession(append(groupProtocol(protocol),
		kgo.SeedBrokers(bootstrap...),
		kgo.MetadataMinAge(100*time.Millisecond),
		kgo.TransactionalID("franz-go"),
		kgo.TransactionTimeout(10*time.Second),
		kgo.DefaultProduceTopic("output"),
		kgo.FetchIsolationLevel(kgo.ReadCommitted()),
		kgo.ConsumerGroup("copiers"),
		kgo.ConsumeTopics("input"),
		kgo.Balancers(kgo.RangeBalancer()),
		kgo.SessionTimeout(2*time.Second),
		kgo.HeartbeatInterval(200*time.Millisecond),
		kgo.RebalanceTimeout(10*time.Second),
	)...)
	if err == nil {
		_, _, err = session.Client().ProducerID(ctx)
	}
	for number := 1; err == nil; number++ {
		if records := session.PollRecords(ctx, 100).Records(); len(records) > 0 {
			err = copyOnce(session, records, fmt.Sprintf("%s-%d", prefix, number), number%5 != 0)
		}
	}
	return err
}

func copyOnce(session *kgo.GroupTransactSession, records []*kgo.Record, name string, commits bool) error {
	if err := session.Begin(); err != nil {
		return err
	}
	var copies []*kgo.Record
	for _, record := range records {
		value := fmt.Sprintf("%s %s", record.Value, name)
		copies = append(copies, kgo.KeyStringRecord(value, value))
	}
	commits = session.ProduceSync(context.Background(), copies...).FirstErr() == nil && commits
	if commits {
		fmt.Println("invoke", name, len(copies))
	}
	committed, err := session.End(context.Background(), kgo.TransactionEndTry(commits))
	if err == nil {
		fmt.Println(map[bool]string{true: "ok", false: "fail"}[committed], name)
	}
	return err
}
