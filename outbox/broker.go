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

// PartitionKey returns the key by which a broker must order msg: the number of its partition in the store. Pass the
// function to a Watermill marshaler that needs a partition key or a message group. It ignores the topic.
//
// The key is the partition rather than the stream because consumers detect gaps per partition. All messages of a
// partition must therefore reach the same consumer. A broker may combine the store's partitions, but must not split
// them.
//
// If msg was not published by a [Relay], the error is a [*HeaderError]. PartitionKey is safe for concurrent use.
func PartitionKey(_ string, msg *message.Message) (string, error) {
	d := decoder{msg: msg}
	d.number(HeaderPartition, 0, 1<<31-1)
	return msg.Metadata[HeaderPartition], d.err
}
