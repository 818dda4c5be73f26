package main

import (
	"context"
	"errors"

	"github.com/segmentio/kafka-go"

	"highwater/interop/checks"
)

func (client *client) Groups() (map[string]string, error) {
	response, err := client.admin.ListGroups(context.Background(), &kafka.ListGroupsRequest{})
	if err != nil {
		return nil, err
	}
	groups := map[string]string{}
	for _, group := range response.Groups {
		groups[group.GroupID] = group.ProtocolType
	}
	return groups, response.Error
}

func (client *client) DescribeGroup(group string) (checks.Group, error) {
	response, err := client.admin.DescribeGroups(context.Background(),
		&kafka.DescribeGroupsRequest{GroupIDs: []string{group}})
	if err != nil {
		return checks.Group{}, err
	}
	found := checks.Group{
		State: response.Groups[0].GroupState,
		Untold: "protocol type and assignor: kafka-go reads them and drops them " +
			"(DescribeGroupsResponseGroup in describegroups.go)",
	}
	for _, member := range response.Groups[0].Members {
		owned := map[string][]int32{}
		for _, topic := range member.MemberAssignments.Topics {
			for _, partition := range topic.Partitions {
				owned[topic.Topic] = append(owned[topic.Topic], int32(partition))
			}
		}
		found.Members = append(found.Members, checks.Written(owned))
	}
	return found, response.Groups[0].Error
}

func (client *client) DeleteGroup(group string) error {
	response, err := client.admin.DeleteGroups(context.Background(),
		&kafka.DeleteGroupsRequest{GroupIDs: []string{group}})
	if err != nil {
		return err
	}
	return response.Errors[group]
}

func (client *client) Committed(
	group, topic string, partition int32,
) (checks.Committed, error) {
	response, err := client.admin.OffsetFetch(context.Background(), &kafka.OffsetFetchRequest{
		GroupID: group, Topics: map[string][]int{topic: {int(partition)}},
	})
	if err != nil {
		return checks.Committed{}, err
	}
	found := response.Topics[topic][0]
	at := checks.Committed{Offset: found.CommittedOffset, Metadata: found.Metadata}
	return at, errors.Join(response.Error, found.Error)
}

func (client *client) ResetOffset(group, topic string, partition int32, offset int64) error {
	outside := &kafka.OffsetCommitRequest{GroupID: group, GenerationID: -1}
	return client.commit(outside, topic, partition, checks.Committed{Offset: offset})
}

func (client *client) commit(
	request *kafka.OffsetCommitRequest, topic string, partition int32, at checks.Committed,
) error {
	one := kafka.OffsetCommit{Partition: int(partition), Offset: at.Offset, Metadata: at.Metadata}
	request.Topics = map[string][]kafka.OffsetCommit{topic: {one}}
	response, err := client.admin.OffsetCommit(context.Background(), request)
	if err != nil {
		return err
	}
	return response.Topics[topic][0].Error
}
