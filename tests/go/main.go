// Sarama in the client matrix. The output format is described in tests/README.md. With `apply-topic NAME`
// it creates a topic like topicctl does. `continuous NAME TOPIC [GROUP]` starts a continuous client.
// `login sarama` and `login kafka-go` connect with credentials. `franz-go` runs that client in the matrix.
// `registry URL` uses a schema registry. `service` is a service in the test of an application's life.
package main

import (
	"log"
	"os"

	"github.com/IBM/sarama"
)

var (
	client sarama.Client
	admin  sarama.ClusterAdmin
)

func main() {
	if len(os.Args) == 3 && os.Args[1] == "apply-topic" {
		if err := applyTopic(os.Args[2]); err != nil {
			log.Fatal(err)
		}
		return
	}
	if len(os.Args) == 2 && os.Args[1] == "franz-go" {
		runFranzGo()
		return
	}
	if len(os.Args) == 2 && os.Args[1] == "service" {
		runService()
		return
	}
	if len(os.Args) == 3 && os.Args[1] == "registry" {
		useRegistry(os.Args[2])
		return
	}
	if len(os.Args) == 3 && os.Args[1] == "login" {
		runLogins(os.Args[2])
		return
	}
	if len(os.Args) > 3 && os.Args[1] == "continuous" {
		runContinuously(os.Args[2], os.Args[3], os.Args[4:]...)
		return
	}
	sarama.Logger = log.New(os.Stderr, "", log.LstdFlags|log.Lmicroseconds)
	var err error
	if client, err = sarama.NewClient(bootstrap, settings()); err != nil {
		panic(err)
	}
	if admin, err = sarama.NewClusterAdmin(bootstrap, settings()); err != nil {
		panic(err)
	}
	capability("create-topic", createTwice)
	for _, each := range codecs {
		capability("produce:"+each.name, func() (string, error) { return produceCodec(each.name, each.codec) })
	}
	capability("idempotent", idempotent)
	capability("commit-resume", commitResume)
	capability("seek-by-timestamp", seekByTimestamp)
	capability("group-rebalance", groupRebalance)
	capability("transactions", transactions)
	lacks("consumer-protocol")
	lacks("share-group")
	capability("admin:list-topics", listTopics)
	capability("admin:describe-cluster", describeCluster)
	capability("admin:create-partitions", createPartitions)
	capability("admin:describe-configs", describeConfigs)
	capability("admin:alter-configs", alterConfig)
	capability("admin:incremental-alter-configs", incrementalAlterConfig)
	capability("admin:list-groups", listGroups)
	capability("admin:describe-group", describeGroup)
	capability("admin:alter-group-offsets", alterGroupOffsets)
	capability("admin:delete-group-offsets", deleteGroupOffset)
	capability("admin:delete-group", deleteGroup)
	capability("admin:list-offsets", listOffsets)
	capability("admin:delete-records", deleteRecords)
	capability("admin:describe-log-dirs", describeLogDirs)
	capability("admin:delete-topic", deleteTopic)
	capability("admin:list-transactions", listTransactions)
	capability("admin:describe-transactions", describeTransactions)
	capability("broker-restart", brokerRestart)
	if failed {
		os.Exit(1)
	}
}
