package outbox

import (
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/daybook-go/daybook/eventstore"
)

// Broker is a client of a message broker. The subpackages jetstream, kafka, rabbitmq, redisstream and sqlqueue each
// have a function New that returns a Broker. It is safe for concurrent use, so one Broker can serve all relays,
// subscriptions and inboxes of a process.
//
// A Broker connects on first use and reconnects after an outage. An outage may close the channel of a subscriber;
// subscriptions and inboxes then subscribe again. Close the Broker after its users have stopped.
type Broker interface {
	// Publish creates the topic if it is missing, and returns when the broker has confirmed the messages.
	message.Publisher
	// Subscribe delivers the messages published from now on. Every call receives all of them.
	message.Subscriber
	// Durable returns a subscriber whose progress the broker stores under name. A new name starts at the oldest retained
	// message, and subscribers with the same name share the messages. An inbox calls Durable with its own name.
	// Closing the subscriber ends only its own subscriptions.
	Durable(name string) message.Subscriber
	// Classify classifies an error of Publish. A relay uses it unless Config.Classify is set.
	Classify(err error) eventstore.FailureKind
}
