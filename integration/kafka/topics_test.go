package kafka

import (
	"testing"

	"github.com/IBM/sarama"
	"github.com/twmb/franz-go/pkg/kfake"

	"github.com/daybook-go/daybook/integration/internal/topictest"
)

func TestTopics(t *testing.T) {
	var topics []string
	for _, topic := range topictest.Topics() {
		name := TopicName(topic)
		if !legalTopic.MatchString(name) { // the fake accepts any seeded name
			t.Errorf("topic %q has the illegal name %q", topic, name)
		}
		topics = append(topics, name)
	}
	cluster, err := kfake.NewCluster(kfake.NumBrokers(1), kfake.SeedTopics(1, topics...))
	if err != nil {
		t.Fatal(err)
	}
	defer cluster.Close()
	p, err := NewPublisher(cluster.ListenAddrs()...)
	if err != nil {
		t.Fatal(err)
	}
	s, err := newSubscriber(cluster.ListenAddrs(), sarama.OffsetOldest)
	if err != nil {
		t.Fatal(err)
	}
	topictest.Run(t, p, s)
}

func TestUsableNamesAreKept(t *testing.T) {
	for _, c := range [][2]string{
		{TopicName("ledger.postings"), "ledger.postings"}, {TopicName("__Ledger-1"), "__Ledger-1"},
	} {
		if c[0] != c[1] {
			t.Errorf("%q became %q", c[1], c[0])
		}
	}
}
