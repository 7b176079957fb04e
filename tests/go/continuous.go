// A client that produces and consumes while brokers fail. tests/README.md describes arguments and output.
package main

import (
	"context"
	"fmt"
	"io"
	"log"
	"os"
	"sync/atomic"
	"time"

	"github.com/IBM/sarama"
)

const sendInterval = 5 * time.Millisecond

func runContinuously(name, topic string, group ...string) {
	sarama.Logger = log.Default()
	sarama.DebugLogger = log.Default()
	config := sarama.NewConfig()
	config.Producer.RequiredAcks = sarama.WaitForAll
	config.Producer.Idempotent = true
	// Sarama rejects idempotence with any other value.
	config.Net.MaxOpenRequests = 1
	config.Producer.Return.Successes = true
	config.Consumer.Offsets.Initial = sarama.OffsetOldest
	config.Consumer.Offsets.AutoCommit.Enable = false
	// Sarama has no timeout for the delivery of a record, only numbers of attempts. The defaults do not outlast the failure of a
	// broker, also of Apache Kafka: tests/tests/faults/defaults.rs shows that for each of the two.
	if os.Getenv("SARAMA_DEFAULT") != "Producer.Retry.Max" {
		config.Producer.Retry.Max = 10_000
	}
	if os.Getenv("SARAMA_DEFAULT") != "Metadata.Retry.Max" {
		config.Metadata.Retry.Max = 10_000
	}
	if ca := os.Getenv("MATRIX_CA"); ca != "" {
		attempt{CA: ca, Mechanism: "SCRAM-SHA-512", User: os.Getenv("MATRIX_USER"), Password: os.Getenv("MATRIX_PASSWORD")}.secure(config)
	}
	var finishing atomic.Bool
	go produceContinuously(config, name, topic, &finishing)
	for _, each := range group {
		go consumeContinuously(config, each, topic)
	}
	input := make([]byte, 1)
	for {
		if _, err := os.Stdin.Read(input); err == io.EOF {
			return
		} else if err != nil {
			log.Fatal(err)
		}
		finishing.Store(true)
	}
}

func produceContinuously(config *sarama.Config, name, topic string, finishing *atomic.Bool) {
	producer, err := sarama.NewAsyncProducer(bootstrap, config)
	if err != nil {
		log.Fatal(err)
	}
	go func() {
		for failure := range producer.Errors() {
			log.Fatal(failure)
		}
	}()
	acknowledged := make(chan struct{})
	go func() {
		defer close(acknowledged)
		for each := range producer.Successes() {
			sent := each.Metadata.(record)
			took := time.Since(sent.at).Milliseconds()
			fmt.Printf("acknowledged %d %d %d %d\n", sent.number, each.Partition, each.Offset, took)
		}
	}()
	number := 0
	for ; !finishing.Load(); number++ {
		each := message(topic, number)
		each.Value = sarama.StringEncoder(fmt.Sprintf("%s %d", name, number))
		each.Metadata = record{number, time.Now()}
		producer.Input() <- each
		time.Sleep(sendInterval)
	}
	producer.AsyncClose()
	<-acknowledged
	fmt.Printf("sent %d\n", number)
}

type record struct {
	number int
	at     time.Time
}

// continuousMember prints no commits, because Sarama does not report whether a commit succeeded.
type continuousMember struct{}

func consumeContinuously(config *sarama.Config, groupID, topic string) {
	for {
		// Both calls fail while the coordinator is unavailable.
		group, err := sarama.NewConsumerGroup(bootstrap, groupID, config)
		for err == nil {
			err = group.Consume(context.Background(), []string{topic}, continuousMember{})
		}
		log.Print(err)
		if group != nil {
			group.Close()
		}
		time.Sleep(100 * time.Millisecond)
	}
}

func (continuousMember) Setup(sarama.ConsumerGroupSession) error   { return nil }
func (continuousMember) Cleanup(sarama.ConsumerGroupSession) error { return nil }

func (continuousMember) ConsumeClaim(session sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim) error {
	for each := range claim.Messages() {
		fmt.Printf("consumed %d %d %s\n", each.Partition, each.Offset, each.Value)
		session.MarkMessage(each, "")
		if len(claim.Messages()) == 0 {
			session.Commit()
		}
	}
	return nil
}
