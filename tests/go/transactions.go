// Transactions with Sarama's defaults, except for the settings that it demands. Numbers from 100 are aborted.
package main

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/IBM/sarama"
)

const transactional, transactionInput = "transactions", "transactions-input"

func transactionalProducer() (sarama.SyncProducer, error) {
	config := sarama.NewConfig()
	config.Producer.Transaction.ID = transactional
	config.Producer.Idempotent = true
	config.Producer.RequiredAcks = sarama.WaitForAll
	config.Producer.Return.Successes = true
	config.Producer.Partitioner = sarama.NewManualPartitioner
	config.Net.MaxOpenRequests = 1
	return sarama.NewSyncProducer(bootstrap, config)
}

// begin begins a transaction with ten numbers in two partitions, and with an offset unless that is 0.
func begin(producer sarama.SyncProducer, first int, offset int64) error {
	var messages []*sarama.ProducerMessage
	for _, n := range span(first, first+10) {
		each := message(transactional, n)
		each.Partition = int32(n % 2)
		messages = append(messages, each)
	}
	err := steps(producer.BeginTxn, func() error { return producer.SendMessages(messages) })
	if err != nil || offset == 0 {
		return err
	}
	offsets := map[string][]*sarama.PartitionOffsetMetadata{transactionInput: {{Partition: 0, Offset: offset, LeaderEpoch: -1}}}
	return producer.AddOffsetsToTxn(offsets, transactional)
}

// checkIsolated compares the first numbers of both partitions with the expected ones.
func checkIsolated(isolation sarama.IsolationLevel, expected []int) error {
	config := sarama.NewConfig()
	config.Consumer.IsolationLevel = isolation
	consumer, err := sarama.NewConsumer(bootstrap, config)
	if err != nil {
		return err
	}
	defer consumer.Close()
	var found []int
	for partition := range int32(2) {
		reader, err := consumer.ConsumePartition(transactional, partition, sarama.OffsetOldest)
		if err != nil {
			return err
		}
		defer reader.Close()
		for range len(expected) / 2 {
			select {
			case each := <-reader.Messages():
				found = append(found, numberOf(each))
			case <-time.After(deadline):
				return fmt.Errorf("read only %v with isolation level %d", found, isolation)
			}
		}
	}
	slices.Sort(found)
	return equal(found, expected, fmt.Sprintf("numbers with isolation level %d", isolation))
}

func transactions() (string, error) {
	var producer, successor sarama.SyncProducer
	return "3 commits, an abort and a fenced producer; only committed records and offsets count", steps(
		func() error { return createTopic(transactional, 2) },
		func() error { return createTopic(transactionInput, 1) },
		func() error { return produce(settings(), transactionInput, 0, 100, nil) },
		func() (err error) { producer, err = transactionalProducer(); return err },
		func() error { return begin(producer, 0, 40) },
		func() error { return producer.CommitTxn() },
		func() error { return begin(producer, 100, 70) },
		func() error { return producer.AbortTxn() },
		func() error { return begin(producer, 10, 0) },
		func() error { return producer.CommitTxn() },
		func() error { return begin(producer, 110, 0) },
		func() (err error) { successor, err = transactionalProducer(); return err },
		func() error {
			err := producer.CommitTxn()
			if errors.Is(err, sarama.ErrProducerFenced) || errors.Is(err, sarama.ErrInvalidProducerEpoch) {
				return producer.Close()
			}
			return fmt.Errorf("the commit of a fenced producer: %v", err)
		},
		func() error { return begin(successor, 20, 0) },
		func() error { return successor.CommitTxn() },
		func() error { return successor.Close() },
		func() error {
			offsets, err := admin.ListConsumerGroupOffsets(transactional, map[string][]int32{transactionInput: {0}})
			if err != nil {
				return err
			}
			return equal(offsets.GetBlock(transactionInput, 0).Offset, int64(40), "committed offset")
		},
		func() error { return checkIsolated(sarama.ReadCommitted, span(0, 30)) },
		func() error { return checkIsolated(sarama.ReadUncommitted, append(span(0, 30), span(100, 120)...)) },
	)
}

func listTransactions() (string, error) {
	listed, err := admin.(sarama.TransactionClusterAdmin).ListTransactions(nil, nil, -1)
	if err != nil || len(listed) != 1 {
		return "", fmt.Errorf("listed %v: %v", listed, err)
	}
	return "one id", equal(listed[0].TransactionalID, transactional, "id")
}

func describeTransactions() (string, error) {
	described, err := admin.(sarama.TransactionClusterAdmin).DescribeTransactions([]string{transactional})
	if err != nil {
		return "", err
	}
	return "the timeout of the producer", equal(described[transactional].TransactionTimeout, time.Minute, "timeout")
}
