package kafka

import (
	"testing"

	"github.com/IBM/sarama"
	"github.com/twmb/franz-go/pkg/kfake"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/integration/brokertest"
	"github.com/daybook-go/daybook/integration/internal/adaptertest"
	"github.com/daybook-go/daybook/outbox/kafka"
)

func TestClassifyErrorCodes(t *testing.T) {
	t.Parallel()
	_, noBrokers := sarama.NewClient(nil, nil)
	for want, all := range map[eventstore.FailureKind][]error{
		eventstore.Permanent: {sarama.ErrMessageSetSizeTooLarge, sarama.ErrInvalidRecord, sarama.ErrInvalidTopic},
		eventstore.Transient: {sarama.ErrInvalidMessage, sarama.ErrUnknownTopicOrPartition},
		eventstore.Environment: {
			sarama.ErrLeaderNotAvailable, sarama.ErrNotLeaderForPartition, sarama.ErrRequestTimedOut, sarama.ErrNotEnoughReplicas,
			sarama.ErrNotEnoughReplicasAfterAppend, sarama.ErrKafkaStorageError, noBrokers,
		},
	} {
		for _, err := range all {
			if got := kafka.Classify(&sarama.ProducerError{Err: err}); got != want {
				t.Errorf("%v is %s, want %s", err, got, want)
			}
		}
	}
}

func TestClassify(t *testing.T) {
	t.Parallel()
	cluster, err := kfake.NewCluster(kfake.NumBrokers(1), kfake.SeedTopics(1, "plain"), kfake.BrokerConfigs(map[string]string{"message.max.bytes": "10000"}))
	if err != nil {
		t.Fatal(err)
	}
	defer cluster.Close()
	p := adaptertest.With(kafka.New, kafka.Config{NoCreate: true}).Broker(t, cluster.ListenAddrs()[0])
	brokertest.Taken(t, p, "plain", brokertest.Message(5000))
	brokertest.Refused(t, p, "plain", brokertest.Message(20_000), sarama.ErrMessageSizeTooLarge.Error(), p.Classify, eventstore.Permanent)
	brokertest.Refused(t, p, "plain", brokertest.Message(2<<20), "MaxMessageBytes", p.Classify, eventstore.Permanent)
	brokertest.Refused(t, p, "missing", brokertest.Message(10), sarama.ErrUnknownTopicOrPartition.Error(), p.Classify, eventstore.Transient)
	brokertest.Taken(t, p, "plain", brokertest.Message(10))
	cluster.Close()
	brokertest.Refused(t, p, "plain", brokertest.Message(10), "", p.Classify, eventstore.Environment)
}
