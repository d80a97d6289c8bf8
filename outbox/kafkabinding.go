package outbox

import (
	"strings"

	"github.com/ThreeDotsLabs/watermill/message"
)

// headerKafkaTopic replaces HeaderTopic and marks a message whose header values are not percent-encoded. An older
// consumer finds no HeaderTopic, so it rejects the message instead of misreading its values.
const headerKafkaTopic = "ce_daybooktopic"

// KafkaBinding wraps the Kafka publisher of a [Relay] so that messages follow the binary mode of the CloudEvents Kafka
// protocol binding, as CloudEvents SDKs expect: header values are UTF-8 without percent-encoding, and the media type is in
// [HeaderContentType] only. The topic moves from [HeaderTopic] to ce_daybooktopic.
//
// [Decode], subscriptions and inboxes read both forms, also mixed on one topic. Releases without KafkaBinding refuse this
// form, so upgrade consumers first. Do not use it with a broker that restricts header values, such as NATS.
//
// The result is as safe for concurrent use as p, and closing it closes p.
func KafkaBinding(p message.Publisher) message.Publisher { return kafkaBinding{p} }

type kafkaBinding struct{ message.Publisher }

// Publish converts copies of a relay's messages. Other messages pass unchanged.
func (k kafkaBinding) Publish(topic string, messages ...*message.Message) error {
	converted := make([]*message.Message, len(messages))
	for i, msg := range messages {
		var err error
		if converted[i], err = toKafkaBinding(msg); err != nil {
			return err
		}
	}
	return k.Publisher.Publish(topic, converted...)
}

func toKafkaBinding(msg *message.Message) (*message.Message, error) {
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
