//go:build unix

package rabbitmq

import (
	"testing"

	"github.com/daybook-go/daybook/integration/brokertest"
	"github.com/daybook-go/daybook/integration/internal/adaptertest"
	"github.com/daybook-go/daybook/outbox"
	"github.com/daybook-go/daybook/outbox/rabbitmq"
)

var (
	defaults = adaptertest.With(rabbitmq.New, rabbitmq.Config{})
	clients  = defaults.Clients(rabbitmq.Classify, nil)
)

func TestMain(m *testing.M) { brokertest.Main(m, clients) }

func TestTorture(t *testing.T) {
	// A node that is killed just after declaring a quorum queue can restart with that queue leaderless, and then confirms
	// nothing on its exchange. So the queues are on disk before the first kill, as in a running system.
	broker := serve(t, "")
	b := defaults.Broker(t, broker.Address())
	messages := adaptertest.Subscribe(t, b.Durable("witness"), brokertest.Topic)
	head := brokertest.Message(1)
	head.Metadata[outbox.HeaderKind] = "head" // the witness ignores it
	brokertest.Taken(t, b, brokertest.Topic, head)
	adaptertest.Expect(t, messages, head).Ack()
	if err := b.Close(); err != nil {
		t.Fatal(err)
	}
	broker.restartCleanly(t)
	brokertest.Torture(t, clients, broker)
}
