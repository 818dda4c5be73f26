package main

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/segmentio/kafka-go"

	"highwater/interop/checks"
)

const noPause = "kafka-go has none: neither Reader nor ConsumerGroup has a call for it"

// Join gives a Reader with a group where the check only reads and commits, as most programs of this
// client do. Only a ConsumerGroup says what it owns.
func (client *client) Join(how checks.Join) (checks.Member, error) {
	switch {
	case how.Pattern:
		checks.Skip("kafka-go has none: ReaderConfig and ConsumerGroupConfig take topic names only")
	case how.InstanceID != "":
		checks.Skip("kafka-go has no static members: no group.instance.id in ConsumerGroupConfig")
	case how.Cooperative:
		checks.Skip("kafka-go has range, round-robin and rack affinity (groupbalancer.go)")
	case how.OnlyReads:
		return client.joinReader(how), nil
	}
	return client.joinGroup(how)
}

// readerMember is a Reader with a group.
type readerMember struct {
	*reader
	checks.Ownership // of nothing: nobody tells
	network          *checks.Network
}

func (client *client) joinReader(how checks.Join) checks.Member {
	joined := &readerMember{reader: newReader(), network: &checks.Network{}}
	settings := client.settings("")
	settings.GroupID = how.Group
	settings.GroupTopics = how.Topics
	settings.Dialer = dialer(joined.network.DialContext)
	settings.SessionTimeout = checks.SessionLimit
	settings.HeartbeatInterval = 300 * time.Millisecond
	settings.JoinGroupBackoff = 100 * time.Millisecond
	if how.CommitsLater {
		settings.CommitInterval = 100 * time.Millisecond
	}
	joined.add(kafka.NewReader(settings))
	return joined
}

// Commit commits the message before that offset, which is how a Reader is told. With an interval it
// returns at once.
func (member *readerMember) Commit(topic string, partition int32, at checks.Committed) error {
	ctx, cancel := context.WithTimeout(context.Background(), checks.Limit)
	defer cancel()
	last := kafka.Message{Topic: topic, Partition: int(partition), Offset: at.Offset - 1}
	return member.readers[0].CommitMessages(ctx, last)
}

// CommitLater is answered at once: a Reader reports no outcome, what is stored tells.
func (member *readerMember) CommitLater(
	topic string, partition int32, at checks.Committed,
) (<-chan error, error) {
	done := make(chan error, 1)
	done <- member.Commit(topic, partition, at)
	return done, nil
}

func (member *readerMember) Pause(string, int32)  { checks.Skip(noPause) }
func (member *readerMember) Resume(string, int32) { checks.Skip(noPause) }
func (member *readerMember) Crash()               { member.network.Cut() }

// groupMember is a ConsumerGroup with a Reader for each partition it is given.
type groupMember struct {
	*reader
	checks.Ownership
	client  *client
	group   *kafka.ConsumerGroup
	network *checks.Network
	done    chan struct{}

	mutex      sync.Mutex
	generation *kafka.Generation
}

func (client *client) joinGroup(how checks.Join) (checks.Member, error) {
	joined := &groupMember{
		reader: newReader(), client: client, network: &checks.Network{}, done: make(chan struct{}),
	}
	group, err := kafka.NewConsumerGroup(kafka.ConsumerGroupConfig{
		ID:                how.Group,
		Brokers:           client.bootstrap,
		Topics:            how.Topics,
		Dialer:            dialer(joined.network.DialContext),
		SessionTimeout:    checks.SessionLimit,
		HeartbeatInterval: 300 * time.Millisecond,
		JoinGroupBackoff:  100 * time.Millisecond,
	})
	if err != nil {
		return nil, err
	}
	joined.group = group
	go joined.run()
	return joined, nil
}

func (member *groupMember) run() {
	defer close(member.done)
	for {
		generation, err := member.group.Next(member.ctx)
		switch {
		case member.ctx.Err() != nil || errors.Is(err, kafka.ErrGroupClosed):
			return
		case err != nil:
			// The group tries again by itself.
			continue
		}
		member.take(generation)
	}
}

// take starts reading what this generation gives to the member.
func (member *groupMember) take(generation *kafka.Generation) {
	member.mutex.Lock()
	member.generation = generation
	member.mutex.Unlock()
	member.Assigned()
	for topic, assignments := range generation.Assignments {
		for _, assignment := range assignments {
			name := checks.TopicPartition(topic, int32(assignment.ID))
			member.Give(name)
			generation.Start(func(ctx context.Context) {
				defer member.Take(name)
				settings := member.client.settings(topic)
				settings.Partition = assignment.ID
				settings.Dialer = dialer(member.network.DialContext)
				one := kafka.NewReader(settings)
				defer one.Close()
				one.SetOffset(assignment.Offset)
				member.pass(ctx, one)
			})
		}
	}
}

// Commit commits by the generation, or, since that takes no metadata, by a request in its name.
func (member *groupMember) Commit(topic string, partition int32, at checks.Committed) error {
	member.mutex.Lock()
	generation := member.generation
	member.mutex.Unlock()
	if at.Metadata == "" {
		return generation.CommitOffsets(map[string]map[int]int64{topic: {int(partition): at.Offset}})
	}
	request := &kafka.OffsetCommitRequest{
		GroupID: generation.GroupID, GenerationID: int(generation.ID), MemberID: generation.MemberID,
	}
	return member.client.commit(request, topic, partition, at)
}

func (member *groupMember) CommitLater(
	string, int32, checks.Committed,
) (<-chan error, error) {
	checks.Skip("a Generation's CommitOffsets blocks")
	return nil, nil
}

func (member *groupMember) Pause(string, int32)  { checks.Skip(noPause) }
func (member *groupMember) Resume(string, int32) { checks.Skip(noPause) }
func (member *groupMember) Crash()               { member.network.Cut() }

func (member *groupMember) Close() {
	member.reader.Close()
	member.group.Close()
	<-member.done
}
