// Connects with credentials, produces a record and consumes it in a group. tests/README.md describes input and output.
package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"log"
	"os"
	"sync"

	"github.com/IBM/sarama"
	"github.com/segmentio/kafka-go"
	"github.com/segmentio/kafka-go/sasl"
	"github.com/segmentio/kafka-go/sasl/plain"
	kafkascram "github.com/segmentio/kafka-go/sasl/scram"
	"github.com/xdg-go/scram"
)

type attempt struct {
	Name, Bootstrap, Topic, CA, Certificate, Mechanism, User, Password string

	TokenFile string `json:"token_file"`
}

func runLogins(library string) {
	run := map[string]func(attempt) ([]byte, error){"sarama": withSarama, "kafka-go": withKafkaGo}[library]
	var attempts []attempt
	if err := json.NewDecoder(os.Stdin).Decode(&attempts); err != nil {
		log.Fatal(err)
	}
	var running sync.WaitGroup
	for _, each := range attempts {
		running.Go(func() {
			outcome := map[string]string{"name": each.Name}
			if value, err := run(each); err != nil {
				outcome["error"] = err.Error()
			} else {
				outcome["consumed"] = string(value)
			}
			fmt.Println(string(must(json.Marshal(outcome))))
		})
	}
	running.Wait()
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func (a attempt) tls() *tls.Config {
	if a.CA == "" {
		return nil
	}
	config := &tls.Config{RootCAs: x509.NewCertPool()}
	config.RootCAs.AppendCertsFromPEM(must(os.ReadFile(a.CA)))
	if a.Certificate != "" {
		config.Certificates = []tls.Certificate{must(tls.LoadX509KeyPair(a.Certificate, a.Certificate))}
	}
	return config
}

// Token implements sarama.AccessTokenProvider.
func (a attempt) Token() (*sarama.AccessToken, error) {
	token, err := os.ReadFile(a.TokenFile)
	return &sarama.AccessToken{Token: string(token)}, err
}

// scramClient implements sarama.SCRAMClient, which Sarama leaves to its users.
type scramClient struct {
	*scram.ClientConversation
	hash scram.HashGeneratorFcn
}

func (c *scramClient) Begin(user, password, authorizationID string) error {
	c.ClientConversation = must(c.hash.NewClient(user, password, authorizationID)).NewConversation()
	return nil
}

func (a attempt) secure(config *sarama.Config) {
	config.Net.TLS.Enable, config.Net.TLS.Config = a.CA != "", a.tls()
	login := &config.Net.SASL
	login.Enable, login.Mechanism = a.Mechanism != "", sarama.SASLMechanism(a.Mechanism)
	login.User, login.Password, login.TokenProvider = a.User, a.Password, a
	hash := map[string]scram.HashGeneratorFcn{"SCRAM-SHA-256": scram.SHA256, "SCRAM-SHA-512": scram.SHA512}[a.Mechanism]
	login.SCRAMClientGeneratorFunc = func() sarama.SCRAMClient { return &scramClient{hash: hash} }
}

// firstRecord is a group member that commits one record and ends the session.
type firstRecord struct {
	continuousMember
	value []byte
}

func (f *firstRecord) ConsumeClaim(session sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim) error {
	if first, ok := <-claim.Messages(); ok {
		f.value = first.Value
		session.MarkMessage(first, "")
		session.Commit()
	}
	return nil
}

func withSarama(a attempt) ([]byte, error) {
	config := sarama.NewConfig()
	config.Producer.Return.Successes = true
	config.Consumer.Offsets.Initial = sarama.OffsetOldest
	a.secure(config)
	producer, err := sarama.NewSyncProducer([]string{a.Bootstrap}, config)
	if err != nil {
		return nil, err
	}
	if _, _, err := producer.SendMessage(&sarama.ProducerMessage{Topic: a.Topic, Value: sarama.StringEncoder(a.Name)}); err != nil {
		return nil, err
	}
	group, err := sarama.NewConsumerGroup([]string{a.Bootstrap}, a.Topic, config)
	if err != nil {
		return nil, err
	}
	first := &firstRecord{}
	err = group.Consume(context.Background(), []string{a.Topic}, first)
	return first.value, err
}

func withKafkaGo(a attempt) ([]byte, error) {
	var login sasl.Mechanism
	switch a.Mechanism {
	case "PLAIN":
		login = plain.Mechanism{Username: a.User, Password: a.Password}
	case "SCRAM-SHA-256":
		login = must(kafkascram.Mechanism(kafkascram.SHA256, a.User, a.Password))
	case "SCRAM-SHA-512":
		login = must(kafkascram.Mechanism(kafkascram.SHA512, a.User, a.Password))
	}
	ctx, cancel := context.WithTimeout(context.Background(), deadline)
	defer cancel()
	transport := &kafka.Transport{TLS: a.tls(), SASL: login}
	// By default, the writer does not wait for a response.
	writer := &kafka.Writer{Addr: kafka.TCP(a.Bootstrap), Topic: a.Topic, Transport: transport, RequiredAcks: kafka.RequireAll}
	if err := writer.WriteMessages(ctx, kafka.Message{Value: []byte(a.Name)}); err != nil {
		return nil, err
	}
	dialer := &kafka.Dialer{TLS: a.tls(), SASLMechanism: login}
	reader := kafka.NewReader(kafka.ReaderConfig{Brokers: []string{a.Bootstrap}, Topic: a.Topic, GroupID: a.Topic, Dialer: dialer})
	// It also commits.
	first, err := reader.ReadMessage(ctx)
	return first.Value, err
}
