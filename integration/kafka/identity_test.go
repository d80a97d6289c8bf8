package kafka

import (
	"testing"

	"github.com/IBM/sarama"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/integration/brokertest"
	"github.com/daybook-go/daybook/integration/internal/adaptertest"
)

// The server refuses the first producer ID for ever, with any epoch.
func TestRejectedProducerIDIsReplaced(t *testing.T) {
	t.Parallel()
	for code, namesTheID := range map[sarama.KError]bool{
		sarama.ErrInvalidProducerIDMapping: true,
		sarama.ErrProducerFenced:           true,
		sarama.ErrInvalidTxnState:          false,
		sarama.ErrUnknown:                  false,
	} {
		c, b := smallCluster(t)
		rejected := int64(-1)
		onProduce(c, func(encoded []byte) sarama.KError {
			var batch kmsg.RecordBatch
			if err := batch.ReadFrom(encoded); err != nil {
				t.Error(err)
			}
			if rejected >= 0 && batch.ProducerID != rejected {
				return sarama.ErrNoError
			}
			rejected = batch.ProducerID
			return code
		})
		if !namesTheID {
			brokertest.Refused(t, b, "orders", brokertest.Message(1), code.Error(), b.Classify, eventstore.Environment)
		}
		wantOnly(t, c, b, adaptertest.SendN(t, b, "orders", 3))
	}
}

func TestMissingRightsOfAPublisherAreNamed(t *testing.T) {
	t.Parallel()
	c := startSecured(t, kfake.SeedTopics(1, "orders"))
	expect := func(user, topic, text string) {
		t.Helper()
		b := c.as(user)
		brokertest.Refused(t, b, topic, brokertest.Message(1), text, b.Classify, eventstore.Environment)
	}
	expect("reader", "orders", `grant Write on topic "orders"`)
	expect("writer", "missing", "grant Create")
	c.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Produce}, Err: kerr.TopicAuthorizationFailed})
	expect("writer", "orders", `grant Write on topic "orders"`)
	c.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.InitProducerID}, Err: kerr.ClusterAuthorizationFailed})
	expect("writer", "orders", "WriteDataIdempotently")
}
