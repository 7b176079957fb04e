// Share groups (KIP-932) with franz-go's default settings. Each group has the name of its topic, which has one partition.
package main

import (
	"context"
	"errors"
	"os"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// backlog is more records than one fetch acquires, and than a partition may have locked.
const backlog = 6000

func runFranzGo() {
	title, version = "franz-go (Go)", versionOf("github.com/twmb/franz-go")
	capability("idempotent", restartedSequences)
	capability("share-group", func() (string, error) {
		ctx, cancel := context.WithTimeout(context.Background(), 2*deadline)
		defer cancel()
		producer, err := kgo.NewClient(kgo.SeedBrokers(bootstrap...))
		if err != nil {
			return "", err
		}
		defer producer.Close()
		return "3 members share one partition; accept, release, reject, renew, and the limit of deliveries",
			errors.Join(membersShareOnePartition(ctx, producer), acknowledgements(ctx, producer))
	})
	if failed {
		os.Exit(1)
	}
}

func createQueue(ctx context.Context, producer *kgo.Client, name string) error {
	create := kmsg.NewPtrCreateTopicsRequest()
	create.Topics = []kmsg.CreateTopicsRequestTopic{{Topic: name, NumPartitions: 1, ReplicationFactor: 1}}
	created, err := create.RequestWith(ctx, producer)
	if err != nil {
		return err
	}
	alter := kmsg.NewPtrIncrementalAlterConfigsRequest()
	alter.Resources = []kmsg.IncrementalAlterConfigsRequestResource{{
		ResourceType: kmsg.ConfigResourceTypeGroupConfig,
		ResourceName: name,
		Configs:      []kmsg.IncrementalAlterConfigsRequestResourceConfig{{Name: "share.auto.offset.reset", Value: kmsg.StringPtr("earliest")}},
	}}
	altered, err := alter.RequestWith(ctx, producer)
	if err != nil {
		return err
	}
	return errors.Join(kerr.ErrorForCode(created.Topics[0].ErrorCode), kerr.ErrorForCode(altered.Resources[0].ErrorCode))
}

func sendJobs(ctx context.Context, producer *kgo.Client, name string, first, count int) error {
	var records []*kgo.Record
	for _, n := range span(first, first+count) {
		records = append(records, &kgo.Record{Topic: name, Value: []byte(valueOf(n))})
	}
	return producer.ProduceSync(ctx, records...).FirstErr()
}

// work passes records and their numbers to handle until isDone. It returns the errors of fetches and acknowledgements.
func work(ctx context.Context, name string, isDone func() bool, handle func(*kgo.Client, *kgo.Record, int) error) error {
	var lock sync.Mutex
	var failure error
	fail := func(err error) {
		lock.Lock()
		defer lock.Unlock()
		failure = errors.Join(failure, err)
	}
	consumer, err := kgo.NewClient(
		kgo.SeedBrokers(bootstrap...), kgo.ShareGroup(name), kgo.ConsumeTopics(name),
		kgo.ShareAckCallback(func(_ *kgo.Client, results kgo.ShareAckResults) { fail(results.Error()) }),
	)
	if err != nil {
		return err
	}
	for !isDone() && ctx.Err() == nil {
		poll, cancel := context.WithTimeout(ctx, 200*time.Millisecond)
		fetches := consumer.PollFetches(poll)
		cancel()
		fetches.EachError(func(_ string, _ int32, err error) {
			if !errors.Is(err, context.DeadlineExceeded) {
				fail(err)
			}
		})
		fetches.EachRecord(func(record *kgo.Record) {
			number, err := strconv.Atoi(string(record.Value[:6]))
			fail(errors.Join(err, handle(consumer, record, number)))
		})
	}
	fail(errors.Join(consumer.FlushAcks(ctx), ctx.Err()))
	consumer.Close()
	lock.Lock()
	defer lock.Unlock()
	return failure
}

func membersShareOnePartition(ctx context.Context, producer *kgo.Client) error {
	const name, members = "share-members", 3
	if err := createQueue(ctx, producer, name); err != nil {
		return err
	}
	var lock sync.Mutex
	var received []int
	busy := map[int]bool{}
	progress := func() (int, int) {
		lock.Lock()
		defer lock.Unlock()
		return len(busy), len(received)
	}
	stay, leave := context.WithCancel(ctx)
	results := make(chan error)
	for member := range members {
		go func() {
			results <- work(ctx, name, func() bool { return stay.Err() != nil }, func(_ *kgo.Client, record *kgo.Record, number int) error {
				record.Ack(kgo.AckAccept)
				lock.Lock()
				defer lock.Unlock()
				busy[member], received = true, append(received, number)
				return nil
			})
		}()
	}
	sent := 0
	send := func(count int) error {
		sent += count
		return sendJobs(ctx, producer, name, sent-count, count)
	}
	err := steps(
		func() error {
			return until("each member has records", func() (bool, error) { count, _ := progress(); return count == members, send(10) })
		},
		func() error { return send(backlog) },
		func() error {
			return until("all records are read", func() (bool, error) { _, count := progress(); return count >= sent, nil })
		},
	)
	leave()
	for range members {
		err = errors.Join(err, <-results)
	}
	slices.Sort(received)
	return errors.Join(err, equal(received, span(0, sent), "each number once"))
}

// Record 0 is accepted, 1 released once, 2 rejected, 3 always released, and 4 renewed before it is accepted.
func acknowledgements(ctx context.Context, producer *kgo.Client) error {
	const name = "share-acknowledgements"
	counts := map[int][]int{}
	handle := func(consumer *kgo.Client, record *kgo.Record, number int) (err error) {
		counts[number] = append(counts[number], int(record.DeliveryCount()))
		switch {
		case number == 3 || number == 1 && len(counts[1]) == 1:
			record.Ack(kgo.AckRelease)
		case number == 2:
			record.Ack(kgo.AckReject)
		case number == 4:
			record.Ack(kgo.AckRenew)
			err = consumer.FlushAcks(ctx)
			record.Ack(kgo.AckAccept)
		default:
			record.Ack(kgo.AckAccept)
		}
		if number == 3 && len(counts[3]) == 5 {
			return errors.Join(consumer.FlushAcks(ctx), sendJobs(ctx, producer, name, 5, 1))
		}
		return err
	}
	return steps(
		func() error { return createQueue(ctx, producer, name) },
		func() error { return sendJobs(ctx, producer, name, 0, 5) },
		// Lower offsets are delivered first, so a wrong delivery would precede the last record.
		func() error { return work(ctx, name, func() bool { return counts[5] != nil }, handle) },
		func() error {
			return equal(counts, map[int][]int{0: {1}, 1: {1, 2}, 2: {1}, 3: {1, 2, 3, 4, 5}, 4: {1}, 5: {1}}, "delivery counts")
		},
	)
}
