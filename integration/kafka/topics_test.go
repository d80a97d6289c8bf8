package kafka

import (
	"regexp"
	"testing"

	"github.com/twmb/franz-go/pkg/kfake"

	"github.com/daybook-go/daybook/integration/internal/adaptertest"
	"github.com/daybook-go/daybook/integration/internal/topictest"
	"github.com/daybook-go/daybook/outbox/kafka"
)

func TestTopics(t *testing.T) {
	var topics []string
	for _, topic := range topictest.Topics() {
		name := kafka.TopicName(topic)
		if !regexp.MustCompile(`^[A-Za-z0-9._-]+$`).MatchString(name) { // the fake accepts any seeded name
			t.Errorf("topic %q has the illegal name %q", topic, name)
		}
		topics = append(topics, name)
	}
	cluster, err := kfake.NewCluster(kfake.NumBrokers(1), kfake.SeedTopics(1, topics...))
	if err != nil {
		t.Fatal(err)
	}
	defer cluster.Close()
	b := adaptertest.With(kafka.New, kafka.Config{NoCreate: true}).Broker(t, cluster.ListenAddrs()[0])
	topictest.Run(t, b, b)
}

func TestUsableNamesAreKept(t *testing.T) {
	for _, c := range [][2]string{
		{kafka.TopicName("ledger.postings"), "ledger.postings"}, {kafka.TopicName("__Ledger-1"), "__Ledger-1"},
	} {
		if c[0] != c[1] {
			t.Errorf("%q became %q", c[1], c[0])
		}
	}
}
