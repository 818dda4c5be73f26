// The kafka-go client under test: its Writer, Reader, ConsumerGroup and Client.
package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"time"

	"github.com/segmentio/kafka-go"
	"github.com/segmentio/kafka-go/sasl"
	"github.com/segmentio/kafka-go/sasl/plain"

	"highwater/interop/checks"
)

func main() {
	checks.Main(func(bootstrap []string) (checks.Client, error) {
		// By default what was once known of the topics is six seconds old at most.
		transport := &kafka.Transport{MetadataTTL: 100 * time.Millisecond}
		transport.TLS, transport.SASL = checks.TLS(), login()
		address := kafka.TCP(bootstrap...)
		return &client{
			bootstrap: bootstrap,
			transport: transport,
			admin:     &kafka.Client{Addr: address, Timeout: checks.Limit, Transport: transport},
		}, nil
	})
}

type client struct {
	bootstrap []string
	transport *kafka.Transport
	admin     *kafka.Client
}

func (client *client) Name() string { return "kafka-go" }

func (client *client) Close() { client.transport.CloseIdleConnections() }

func (client *client) Code(err error) (int16, bool) {
	var several kafka.WriteErrors
	if errors.As(err, &several) {
		// One for each record, nil for those that were stored.
		err = errors.Join(several...)
	}
	var code kafka.Error
	if errors.As(err, &code) {
		return int16(code), true
	}
	return 0, false
}

func (client *client) CreateTopic(
	topic string, partitions int32, configs map[string]string,
) error {
	detail := kafka.TopicConfig{
		Topic: topic, NumPartitions: int(partitions), ReplicationFactor: -1,
	}
	for name, value := range configs {
		detail.ConfigEntries = append(detail.ConfigEntries,
			kafka.ConfigEntry{ConfigName: name, ConfigValue: value})
	}
	response, err := client.admin.CreateTopics(context.Background(),
		&kafka.CreateTopicsRequest{Topics: []kafka.TopicConfig{detail}})
	if err != nil {
		return err
	}
	return response.Errors[topic]
}

func (client *client) DeleteTopic(topic string) error {
	response, err := client.admin.DeleteTopics(context.Background(),
		&kafka.DeleteTopicsRequest{Topics: []string{topic}})
	if err != nil {
		return err
	}
	return response.Errors[topic]
}

func (client *client) Topics() ([]string, error) {
	metadata, err := client.admin.Metadata(context.Background(), &kafka.MetadataRequest{})
	if err != nil {
		return nil, err
	}
	var names []string
	for _, topic := range metadata.Topics {
		names = append(names, topic.Name)
	}
	return names, nil
}

func (client *client) DescribeTopic(topic string) ([]checks.Partition, error) {
	metadata, err := client.admin.Metadata(context.Background(),
		&kafka.MetadataRequest{Topics: []string{topic}})
	if err != nil {
		return nil, err
	}
	if err := metadata.Topics[0].Error; err != nil {
		return nil, err
	}
	var partitions []checks.Partition
	for _, found := range metadata.Topics[0].Partitions {
		partitions = append(partitions, checks.Partition{
			ID: int32(found.ID), Leader: int32(found.Leader.ID),
			Replicas: numbers(found.Replicas), ISR: numbers(found.Isr),
		})
	}
	return partitions, nil
}

func numbers(brokers []kafka.Broker) []int32 {
	var ids []int32
	for _, broker := range brokers {
		ids = append(ids, int32(broker.ID))
	}
	return ids
}

func (client *client) Brokers() ([]int32, error) {
	metadata, err := client.admin.Metadata(context.Background(), &kafka.MetadataRequest{})
	if err != nil {
		return nil, err
	}
	return numbers(metadata.Brokers), nil
}

func (client *client) Configs(topic string) (map[string]checks.Config, error) {
	resource := kafka.DescribeConfigRequestResource{
		ResourceType: kafka.ResourceTypeTopic, ResourceName: topic,
	}
	response, err := client.admin.DescribeConfigs(context.Background(),
		&kafka.DescribeConfigsRequest{Resources: []kafka.DescribeConfigRequestResource{resource}})
	if err != nil {
		return nil, err
	}
	// As the protocol numbers the sources; kafka-go has no names for them.
	const setForTheTopic = 1
	configs := map[string]checks.Config{}
	for _, entry := range response.Resources[0].ConfigEntries {
		configs[entry.ConfigName] = checks.Config{
			Value: entry.ConfigValue, Default: entry.ConfigSource != setForTheTopic,
		}
	}
	return configs, response.Resources[0].Error
}

func (client *client) AlterConfig(topic, name string, value *string) error {
	change := kafka.IncrementalAlterConfigsRequestConfig{
		Name: name, ConfigOperation: kafka.ConfigOperationDelete,
	}
	if value != nil {
		change.Value, change.ConfigOperation = *value, kafka.ConfigOperationSet
	}
	resource := kafka.IncrementalAlterConfigsRequestResource{
		ResourceType: kafka.ResourceTypeTopic, ResourceName: topic,
		Configs: []kafka.IncrementalAlterConfigsRequestConfig{change},
	}
	response, err := client.admin.IncrementalAlterConfigs(context.Background(),
		&kafka.IncrementalAlterConfigsRequest{
			Resources: []kafka.IncrementalAlterConfigsRequestResource{resource},
		})
	if err != nil {
		return err
	}
	return response.Resources[0].Error
}

func (client *client) CreatePartitions(topic string, total int32) error {
	response, err := client.admin.CreatePartitions(context.Background(),
		&kafka.CreatePartitionsRequest{
			Topics: []kafka.TopicPartitionsConfig{{Name: topic, Count: total}},
		})
	if err != nil {
		return err
	}
	return response.Errors[topic]
}

func (client *client) ListOffset(
	topic string, partition int32, timestamp int64,
) (int64, int64, error) {
	if timestamp == checks.MaxTimestamp {
		checks.Skip("all shown but the max timestamp, which came with ListOffsets version 7, and " +
			"the timestamps of what is found: kafka-go's newest version is 5, and it answers with " +
			"the timestamp asked for (protocol/listoffsets)")
	}
	asked := kafka.OffsetRequest{Partition: int(partition), Timestamp: timestamp}
	response, err := client.admin.ListOffsets(context.Background(),
		&kafka.ListOffsetsRequest{Topics: map[string][]kafka.OffsetRequest{topic: {asked}}})
	if err != nil {
		return 0, 0, err
	}
	found := response.Topics[topic][0]
	switch timestamp {
	case checks.Earliest:
		return found.FirstOffset, checks.Untold, found.Error
	case checks.Latest:
		return found.LastOffset, checks.Untold, found.Error
	}
	for offset := range found.Offsets {
		return offset, checks.Untold, found.Error
	}
	return 0, 0, errors.Join(found.Error, fmt.Errorf("no answer for partition %d", partition))
}

func (client *client) DeleteRecords(string, int32, int64) error {
	checks.Skip("kafka-go has no DeleteRecords (no such request in protocol/)")
	return nil
}

// dialer is for Reader and ConsumerGroup, which take no Transport.
func dialer(dial func(context.Context, string, string) (net.Conn, error)) *kafka.Dialer {
	return &kafka.Dialer{
		Timeout: checks.Limit, DialFunc: dial, TLS: checks.TLS(), SASLMechanism: login(),
	}
}

func login() sasl.Mechanism {
	if checks.TLS() == nil {
		return nil
	}
	return plain.Mechanism{Username: checks.User, Password: checks.Password}
}
