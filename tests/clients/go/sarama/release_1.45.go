//go:build sarama_1_45

package main

import (
	"fmt"

	"github.com/IBM/sarama"

	"highwater/interop/checks"
)

const name = "sarama-1.45"

func cooperative() sarama.BalanceStrategy {
	checks.Skip("this sarama has range, round-robin and sticky (balance_strategy.go)")
	return nil
}

// alter sends what this release's admin sends. That drops the error code of an answer which has a
// message as well.
func (client *client) alter(
	topic string, entries map[string]sarama.IncrementalAlterConfigsEntry,
) error {
	controller, err := client.admin.Controller()
	if err != nil {
		return err
	}
	response, err := controller.IncrementalAlterConfigs(&sarama.IncrementalAlterConfigsRequest{
		Resources: []*sarama.IncrementalAlterConfigsResource{
			{Type: sarama.TopicResource, Name: topic, ConfigEntries: entries},
		},
	})
	if err != nil {
		return err
	}
	if code := sarama.KError(response.Resources[0].ErrorCode); code != sarama.ErrNoError {
		return code
	}
	return nil
}

// ListOffset asks the leader itself, as this release's consumers do: its admin cannot.
func (client *client) ListOffset(
	topic string, partition int32, timestamp int64,
) (int64, int64, error) {
	if timestamp == checks.MaxTimestamp {
		checks.Skip("all shown but the max timestamp: it came with ListOffsets version 7, " +
			"and this sarama's newest is 4 (client.go)")
	}
	metadata, err := sarama.NewClient(client.addresses, client.config())
	if err != nil {
		return 0, 0, err
	}
	defer metadata.Close()
	leader, err := metadata.Leader(topic, partition)
	if err != nil {
		return 0, 0, err
	}
	request := &sarama.OffsetRequest{Version: 4}
	request.AddBlock(topic, partition, timestamp, 1)
	response, err := leader.GetAvailableOffsets(request)
	if err != nil {
		return 0, 0, err
	}
	found := response.GetBlock(topic, partition)
	if found == nil {
		return 0, 0, fmt.Errorf("no answer for partition %d", partition)
	}
	if found.Err != sarama.ErrNoError {
		return 0, 0, found.Err
	}
	return found.Offset, found.Timestamp, nil
}

// ResetOffset commits as a consumer outside the group does: this release's admin cannot.
func (client *client) ResetOffset(group, topic string, partition int32, offset int64) error {
	config := client.config()
	config.Consumer.Return.Errors = true
	config.Consumer.Offsets.AutoCommit.Enable = false
	coordinator, err := sarama.NewClient(client.addresses, config)
	if err != nil {
		return err
	}
	defer coordinator.Close()
	offsets, err := sarama.NewOffsetManagerFromClient(group, coordinator)
	if err != nil {
		return err
	}
	managed, err := offsets.ManagePartition(topic, partition)
	if err != nil {
		return err
	}
	// The one only goes forward, the other only back.
	managed.MarkOffset(offset, "")
	managed.ResetOffset(offset, "")
	offsets.Commit()
	managed.AsyncClose()
	offsets.Close()
	for failed := range managed.Errors() {
		err = failed.Err
	}
	return err
}
