package outbox

import (
	"strings"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/messaging/broker"
)

// Broker is a client of a message broker. The subpackages jetstream, kafka, rabbitmq, redisstream and sqlqueue each
// have a function New that returns a Broker. It is safe for concurrent use, so one Broker can serve all relays,
// subscriptions and inboxes of a process.
//
// A Broker connects on first use and reconnects after an outage. The channel of a subscriber stays open meanwhile, and
// the outage is logged through slog.Default. A message that gets a Nack is delivered again after 100 ms, before later
// messages of its key.
//
// Every subscriber also receives a relay's head messages and skip markers. [Marshaler.Middleware] keeps them from the
// handlers of a Watermill router.
//
// Close the Broker after its users have stopped. A Watermill router closes its handlers' publishers and subscribers when
// it ends, so give it only results of Durable, or a Broker of its own.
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
// If msg was not published by a relay, the error is a [*HeaderError]. PartitionKey is safe for concurrent use.
func PartitionKey(_ string, msg *message.Message) (string, error) {
	d := decoder{msg: msg}
	d.number(HeaderPartition, 0, 1<<31-1)
	return msg.Metadata[HeaderPartition], d.err
}

// headerKafkaTopic replaces HeaderTopic in the messages of [KafkaBinding]. Its presence shows that the header values
// are not percent-encoded. An older consumer finds no HeaderTopic, so it rejects the message instead of misreading its
// values.
const headerKafkaTopic = "ce_daybooktopic"

// KafkaBinding wraps the Kafka publisher of a relay so that messages follow the binary mode of the CloudEvents Kafka
// protocol binding, as CloudEvents SDKs expect: header values are UTF-8 without percent-encoding, and the media type is in
// [HeaderContentType] only. The topic moves from [HeaderTopic] to ce_daybooktopic.
//
// [Decode], subscriptions and inboxes read both forms, also mixed on one topic. Do not use it with a broker that
// restricts header values, such as NATS.
//
// The result is as safe for concurrent use as p, and closing it closes p.
func KafkaBinding(p message.Publisher) message.Publisher {
	return broker.Converter{Publisher: p, Format: kafkaFormat{}}
}

type kafkaFormat struct{}

// Convert converts a copy of a relay's message. Other messages pass unchanged.
func (kafkaFormat) Convert(msg *message.Message) (*message.Message, error) {
	if msg.Metadata[HeaderTopic] == "" || msg.Metadata[HeaderEpoch] == "" {
		return msg, nil
	}
	d := decoder{msg: msg}
	out := message.NewMessage(msg.UUID, msg.Payload)
	out.SetContext(msg.Context())
	for name, value := range msg.Metadata {
		switch {
		case name == HeaderContentType: // set from HeaderDataContentType
		case name == HeaderDataContentType:
			out.Metadata[HeaderContentType] = d.text(name)
		case name == HeaderTopic:
			out.Metadata[headerKafkaTopic] = d.text(name)
		case strings.HasPrefix(name, "ce_"), strings.HasPrefix(name, HeaderPrefix):
			out.Metadata[name] = d.text(name)
		default:
			out.Metadata[name] = value
		}
	}
	return out, d.err
}
