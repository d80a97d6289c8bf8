package kafka

import (
	"context"
	"fmt"
	"net"
	"strconv"
	"testing"

	"github.com/IBM/sarama"
	"github.com/twmb/franz-go/pkg/kfake"

	"github.com/daybook-go/daybook/integration/brokertest"
	"github.com/daybook-go/daybook/integration/internal/adaptertest"
	"github.com/daybook-go/daybook/outbox/kafka"
)

var (
	defaults = adaptertest.With(kafka.New, kafka.Config{})
	clients  = defaults.Clients(kafka.Classify, serve)
)

const partitions = 8

// serve runs a fake Kafka broker that stores its topics and messages in dir.
func serve(address, dir string) error {
	_, text, err := net.SplitHostPort(address)
	if err != nil {
		return err
	}
	port, err := strconv.Atoi(text)
	if err != nil {
		return err
	}
	_, err = kfake.NewCluster(kfake.NumBrokers(1), kfake.Ports(port), kfake.DataDir(dir), kfake.SyncWrites(), kfake.SeedTopics(partitions, brokertest.Topic))
	if err != nil {
		return err
	}
	select {} // until the process is killed
}

func ready(_ context.Context, address string) error {
	client, err := sarama.NewClient([]string{address}, sarama.NewConfig())
	if err != nil {
		return err
	}
	defer client.Close()
	found, err := client.Partitions(brokertest.Topic)
	if err == nil && len(found) != partitions {
		err = fmt.Errorf("%d partitions, want %d", len(found), partitions)
	}
	return err
}

func TestMain(m *testing.M) { brokertest.Main(m, clients) }

func TestTorture(t *testing.T) {
	brokertest.Torture(t, clients, brokertest.Serve(t, ready))
}
