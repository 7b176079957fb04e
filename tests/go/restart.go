// An idempotent producer of franz-go that starts its sequence numbers again, with the same producer id and epoch.
package main

import (
	"context"
	"errors"
	"strconv"

	"github.com/twmb/franz-go/pkg/kgo"
)

// restartedSequences writes single records before and after a purge. The broker remembers the first batch of the short run.
func restartedSequences() (string, error) {
	short := make(chan error, 1)
	go func() { short <- restartSequence("idempotent-short", 3, 3) }()
	long := restartSequence("idempotent", 1000, 700)
	return "all records are stored after PurgeTopicsFromProducing", errors.Join(long, <-short)
}

func restartSequence(topic string, before, after int) error {
	ctx, cancel := context.WithTimeout(context.Background(), deadline)
	defer cancel()
	franz, err := kgo.NewClient(kgo.SeedBrokers(bootstrap...))
	if err != nil {
		return err
	}
	defer franz.Close()
	if err := createQueue(ctx, franz, topic); err != nil {
		return err
	}
	for _, n := range span(0, before+after) {
		if n == before {
			franz.PurgeTopicsFromProducing(topic)
		}
		record := &kgo.Record{Topic: topic, Value: []byte(strconv.Itoa(n))}
		if err := franz.ProduceSync(ctx, record).FirstErr(); err != nil {
			return err
		}
		if err := equal(strconv.FormatInt(record.Offset, 10), strconv.Itoa(n), "offset in "+topic); err != nil {
			return err
		}
	}
	franz.AddConsumeTopics(topic)
	for n := 0; n < before+after; {
		fetches := franz.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			return err
		}
		for _, record := range fetches.Records() {
			if err := equal(string(record.Value), strconv.Itoa(n), "value in "+topic); err != nil {
				return err
			}
			n++
		}
	}
	return nil
}
