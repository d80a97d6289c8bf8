package kafka

import (
	"context"
	"regexp"
	"slices"

	"github.com/IBM/sarama"
	"github.com/ThreeDotsLabs/watermill-kafka/v3/pkg/kafka"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/daybook-go/daybook/internal/broker"
)

var legalTopic = regexp.MustCompile(`^[A-Za-z0-9._-]+$`)

// TopicName returns the Kafka topic to create for a Daybook topic. It is the same name, unless Kafka forbids or reserves
// it; then it is a readable prefix with a hash. The publishers and subscribers of this package take the Daybook name.
func TopicName(topic string) string {
	reserved := []string{".", "..", "__consumer_offsets", "__transaction_state", "__share_group_state", "__cluster_metadata"}
	return broker.Name(topic, legalTopic.MatchString(topic) && !slices.Contains(reserved, topic))
}

// marshaler and subscriber apply TopicName.
type marshaler struct{ kafka.Marshaler }

func (m marshaler) Marshal(topic string, msg *message.Message) (*sarama.ProducerMessage, error) {
	return m.Marshaler.Marshal(TopicName(topic), msg)
}

type subscriber struct{ *kafka.Subscriber }

func (s subscriber) Subscribe(ctx context.Context, topic string) (<-chan *message.Message, error) {
	return s.Subscriber.Subscribe(ctx, TopicName(topic))
}
