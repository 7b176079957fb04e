// Starts the image in its argument with the Kafka module of Testcontainers, prints the address for clients, and keeps the
// container until standard input ends.
package main

import (
	"context"
	"fmt"
	"io"
	"log"
	"os"

	"github.com/testcontainers/testcontainers-go/modules/kafka"
)

func main() {
	ctx := context.Background()
	container, err := kafka.Run(ctx, os.Args[1])
	if err != nil {
		log.Fatal(err)
	}
	defer container.Terminate(ctx)
	brokers, err := container.Brokers(ctx)
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(brokers[0])
	io.Copy(io.Discard, os.Stdin)
}
