package main

import (
	"context"
	"time"

	"github.com/segmentio/kafka-go"

	"highwater/interop/checks"
)

var codecs = map[string]kafka.Compression{
	"none": 0, "gzip": kafka.Gzip, "snappy": kafka.Snappy, "lz4": kafka.Lz4, "zstd": kafka.Zstd,
}

var acks = map[string]kafka.RequiredAcks{
	"all": kafka.RequireAll, "1": kafka.RequireOne, "0": kafka.RequireNone,
}

// place is where a record goes and which of those sent it is; a Message carries it for its program.
type place struct {
	partition int32
	index     int
}

func (client *client) Produce(
	topic string, records []checks.Record, how checks.Produce,
) ([]int64, error) {
	if how.Idempotent {
		checks.Skip("kafka-go has none: its batches carry no producer id (protocol/record_v2.go)")
	}
	offsets := make([]int64, len(records))
	writer := &kafka.Writer{
		Addr:         client.admin.Addr,
		Topic:        topic,
		Transport:    client.transport,
		RequiredAcks: acks[how.Acks],
		Compression:  codecs[how.Codec],
		BatchSize:    how.BatchRecordsMax,
		BatchBytes:   int64(how.RequestBytesMax),
		BatchTimeout: 20 * time.Millisecond,
		Balancer: kafka.BalancerFunc(func(message kafka.Message, _ ...int) int {
			return int(message.WriterData.(place).partition)
		}),
		Completion: func(messages []kafka.Message, _ error) {
			for _, message := range messages {
				offsets[message.WriterData.(place).index] = message.Offset
			}
		},
	}
	if checks.IsDisturbed {
		// A batch that is sent again may be stored twice.
		writer.MaxAttempts = 1
	}
	defer writer.Close()
	var messages []kafka.Message
	for i, record := range records {
		one := kafka.Message{
			Key: record.Key, Value: record.Value, WriterData: place{record.Partition, i},
		}
		if record.TimestampMs != 0 {
			one.Time = time.UnixMilli(record.TimestampMs)
		}
		for _, header := range record.Headers {
			one.Headers = append(one.Headers, kafka.Header{Key: header.Name, Value: header.Value})
		}
		messages = append(messages, one)
	}
	ctx, cancel := context.WithTimeout(context.Background(), checks.Limit)
	defer cancel()
	if err := writer.WriteMessages(ctx, messages...); err != nil {
		return nil, err
	}
	return offsets, nil
}

// NullsEmpty tells the checks of a limit.
func (client *client) NullsEmpty() string {
	return "kafka-go's Reader has nil for both (readNewBytes in read.go)"
}

func received(message kafka.Message) checks.Record {
	one := checks.Record{
		Topic: message.Topic, Partition: int32(message.Partition), Offset: message.Offset,
		Key: message.Key, Value: message.Value, TimestampMs: message.Time.UnixMilli(),
	}
	for _, header := range message.Headers {
		one.Headers = append(one.Headers, checks.Header{Name: header.Key, Value: header.Value})
	}
	return one
}

// reader gathers what the Readers bring: a Reader reads one partition, or is a member of a group.
type reader struct {
	messages chan kafka.Message
	failed   chan error
	ctx      context.Context
	cancel   context.CancelFunc
	readers  []*kafka.Reader
}

func newReader() *reader {
	ctx, cancel := context.WithCancel(context.Background())
	return &reader{
		messages: make(chan kafka.Message), failed: make(chan error, 1), ctx: ctx, cancel: cancel,
	}
}

// settings are those of every Reader here.
func (client *client) settings(topic string) kafka.ReaderConfig {
	return kafka.ReaderConfig{
		Dialer:   dialer(nil),
		Brokers:  client.bootstrap,
		Topic:    topic,
		MaxBytes: 10_000_000,
		// A Reader that is closed first waits for its fetch, by default for ten seconds.
		MaxWait:               500 * time.Millisecond,
		OffsetOutOfRangeError: true,
	}
}

func (client *client) Read(topic string, from map[int32]int64) (checks.Reader, error) {
	reading := newReader()
	for partition, offset := range from {
		settings := client.settings(topic)
		settings.Partition = int(partition)
		one := kafka.NewReader(settings)
		// kafka-go numbers the latest and the earliest offset as the protocol does.
		if err := one.SetOffset(offset); err != nil {
			return nil, err
		}
		reading.add(one)
	}
	return reading, nil
}

func (reader *reader) add(one *kafka.Reader) {
	reader.readers = append(reader.readers, one)
	go reader.pass(reader.ctx, one)
}

// pass hands on what one Reader brings, until the context ends or it fails.
func (reader *reader) pass(ctx context.Context, one *kafka.Reader) {
	for {
		message, err := one.FetchMessage(ctx)
		if ctx.Err() != nil {
			return
		}
		if err != nil {
			select {
			case reader.failed <- err:
			default:
			}
			return
		}
		select {
		case reader.messages <- message:
		case <-ctx.Done():
			return
		}
	}
}

func (reader *reader) Poll(limit time.Duration) ([]checks.Record, error) {
	select {
	case err := <-reader.failed:
		return nil, err
	default:
		return checks.Collect(reader.messages, limit, received), nil
	}
}

func (reader *reader) Close() {
	reader.cancel()
	for _, one := range reader.readers {
		one.Close()
	}
}
