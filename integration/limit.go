package integration

import (
	"fmt"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/daybook-go/daybook/internal/worker/broker"
)

// TooLargeError reports a message that [Limit] has rejected.
type TooLargeError struct {
	Topic    string
	ID       string // the message's ID
	Size, Of int    // the message's size and the limit, in bytes
}

// Error names the message and the sizes.
func (e *TooLargeError) Error() string {
	return fmt.Sprintf("integration: publish on %q: message %s has %d bytes, and %d are allowed", e.Topic, e.ID, e.Size, e.Of)
}

// Limit returns a publisher that rejects messages larger than maxBytes with a [*TooLargeError]. Use it for a broker
// that closes the connection on an oversized message, which a classifier cannot distinguish from an outage.
//
// The size counts the payload and the metadata, so leave room for the client's encoding. The result is safe for
// concurrent use if p is.
func Limit(p message.Publisher, maxBytes int) message.Publisher { return limited{p, maxBytes} }

type limited struct {
	message.Publisher
	maxBytes int
}

func (l limited) Publish(topic string, messages ...*message.Message) error {
	for _, m := range messages {
		if size := broker.Size(m); size > l.maxBytes {
			return &TooLargeError{Topic: topic, ID: m.UUID, Size: size, Of: l.maxBytes}
		}
	}
	return l.Publisher.Publish(topic, messages...)
}
