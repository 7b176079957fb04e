// A producer and a consumer of franz-go with default settings; python/soak/services.py describes the commands and the output.
package main

import (
	"bufio"
	"context"
	"fmt"
	"log"
	"os"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"
)

func runService() {
	producer, stop := newServiceClient(), func() {}
	commands := bufio.NewScanner(os.Stdin)
	commands.Buffer(nil, 1<<20)
	for commands.Scan() {
		switch words := strings.Split(commands.Text(), " "); words[0] {
		case "send":
			record := &kgo.Record{Topic: words[2], Key: []byte(words[3]), Value: []byte(words[4])}
			producer.Produce(context.Background(), record, func(_ *kgo.Record, err error) {
				if err == nil {
					fmt.Println("acknowledged", words[1])
				} else {
					fmt.Println("failed", words[1], err)
				}
			})
		case "renew":
			if err := producer.Flush(context.Background()); err != nil {
				log.Fatal(err)
			}
			producer.Close()
			producer = newServiceClient()
		case "start":
			stop = startServiceConsumer(words[1], words[2])
		case "stop":
			stop()
		default:
			log.Fatal("unknown command ", words[0])
		}
	}
}

func newServiceClient(options ...kgo.Opt) *kgo.Client {
	franz, err := kgo.NewClient(append(options, kgo.SeedBrokers(bootstrap...))...)
	if err != nil {
		log.Fatal(err)
	}
	return franz
}

// startServiceConsumer returns the function that stops the consumer.
func startServiceConsumer(group, topic string) func() {
	ctx, stop := context.WithCancel(context.Background())
	go func() {
		consumer := newServiceClient(kgo.ConsumerGroup(group), kgo.ConsumeTopics(topic))
		for ctx.Err() == nil {
			fetches := consumer.PollFetches(ctx)
			fetches.EachError(func(_ string, partition int32, err error) { log.Println(partition, err) })
			for _, record := range fetches.Records() {
				fmt.Println("processed", record.Partition, record.Offset, string(record.Key), string(record.Value))
			}
		}
		consumer.Close()
		fmt.Println("stopped")
	}()
	return stop
}
