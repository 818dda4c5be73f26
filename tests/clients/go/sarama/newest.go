//go:build !sarama_1_45

package main

import (
	"fmt"

	"github.com/IBM/sarama"

	"highwater/interop/checks"
)

const name = "sarama"

func cooperative() sarama.BalanceStrategy { return sarama.NewBalanceStrategyCooperativeSticky() }

func (client *client) alter(
	topic string, entries map[string]sarama.IncrementalAlterConfigsEntry,
) error {
	return client.admin.IncrementalAlterConfig(sarama.TopicResource, topic, entries, false)
}

func (client *client) ListOffset(
	topic string, partition int32, timestamp int64,
) (int64, int64, error) {
	if timestamp == checks.MaxTimestamp {
		checks.Skip("all shown but the max timestamp: it came with ListOffsets version 7, " +
			"and sarama's newest is 6 (offset_request.go)")
	}
	asked := map[string]map[int32]int64{topic: {partition: timestamp}}
	listed, err := client.admin.ListOffsets(asked, nil)
	if err != nil {
		return 0, 0, err
	}
	found := listed[topic][partition]
	if found == nil {
		return 0, 0, fmt.Errorf("no answer for partition %d", partition)
	}
	if found.Err != nil && found.Err != sarama.ErrNoError {
		return 0, 0, found.Err
	}
	return found.Offset, found.Timestamp, nil
}

func (client *client) ResetOffset(group, topic string, partition int32, offset int64) error {
	offsets := map[string]map[int32]sarama.OffsetAndMetadata{
		topic: {partition: {Offset: offset, LeaderEpoch: -1}},
	}
	response, err := client.admin.AlterConsumerGroupOffsets(group, offsets, nil)
	if err != nil {
		return err
	}
	if code := response.Errors[topic][partition]; code != sarama.ErrNoError {
		return code
	}
	return nil
}
