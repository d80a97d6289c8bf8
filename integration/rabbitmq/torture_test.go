package rabbitmq

import (
	"errors"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/daybook-go/daybook/integration/brokertest"
)

var clients = brokertest.Clients{
	Publisher:  NewPublisher,
	Subscriber: NewSubscriber,
	Witness:    func(url string) (message.Subscriber, error) { return NewSubscriber(url, "witness") },
	Classify:   Classify,
}

func TestMain(m *testing.M) { brokertest.Main(m, clients) }

func TestTorture(t *testing.T) {
	// A node that is killed just after declaring a quorum queue can restart with that queue leaderless, and then confirms
	// nothing on its exchange. So the queues are on disk before the first kill, as in a running system.
	broker := serve(t, "")
	for _, name := range []string{"witness", "consumer-by_log", "consumer-by_outbox"} {
		s, err := NewSubscriber(broker.Address(), name)
		if err != nil {
			t.Fatal(err)
		}
		if err := errors.Join(s.(message.SubscribeInitializer).SubscribeInitialize(brokertest.Topic), s.Close()); err != nil {
			t.Fatal(err)
		}
	}
	broker.restartCleanly(t)
	brokertest.Torture(t, clients, broker)
}
