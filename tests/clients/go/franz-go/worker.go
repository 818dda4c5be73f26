package main

import (
	"context"
	"fmt"
	"os"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// worker is the program that tests/matrix/workloads/queues.py describes and runs.
func worker(bootstrap []string) error {
	statuses := map[string]kgo.AckStatus{
		"ACCEPT": kgo.AckAccept, "RELEASE": kgo.AckRelease, "REJECT": kgo.AckReject,
	}
	// By partition: whether all acknowledgements since the last poll have succeeded.
	var confirmed sync.Map
	client, err := kgo.NewClient(kgo.SeedBrokers(bootstrap...), kgo.ShareGroup("workers"),
		kgo.ConsumeTopics("jobs"),
		kgo.ShareAckCallback(func(_ *kgo.Client, results kgo.ShareAckResults) {
			for _, it := range results {
				if it.Err != nil {
					confirmed.Store(it.Partition, false)
				}
				confirmed.LoadOrStore(it.Partition, true)
			}
		}))
	if err != nil {
		return err
	}
	for {
		records := client.PollFetches(context.Background()).Records()
		confirmed.Clear()
		for _, it := range records {
			fmt.Printf("franz-go got %s\n", it.Value)
			words := strings.Fields(string(it.Value))
			switch words[2] {
			case "poison":
				os.Exit(1)
			case "slow":
				time.Sleep(time.Second)
			}
			it.Ack(statuses[words[1]])
		}
		if err := client.FlushAcks(context.Background()); err != nil {
			return err
		}
		for _, it := range records {
			if ok, _ := confirmed.Load(it.Partition); ok == true {
				fmt.Printf("franz-go ok %s\n", it.Value)
			}
		}
	}
}
