package rabbitmq

import (
	"errors"
	"fmt"
	"strings"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/daybook-go/daybook/internal/broker"
)

const (
	// maxName is the length of an AMQP short string. The client truncates longer names without an error.
	maxName = 255
	// maxHeaders is RabbitMQ's default frame_max, less room for the other properties. All headers travel in one frame.
	maxHeaders = 128<<10 - 256
	// headerOverhead is the encoded size of a header besides its name and value.
	headerOverhead = 6
)

// exchangeName avoids the prefix that RabbitMQ reserves. The predeclared fanout exchange is usable.
func exchangeName(topic string) string {
	return broker.Name(topic, !strings.HasPrefix(topic, "amq.") || topic == "amq.fanout")
}

func queueName(topic, subscriber string) string {
	if name := topic + "." + subscriber; len(name) <= maxName && !strings.HasPrefix(name, "amq.") {
		return name
	}
	return broker.DeriveName(topic + "\x00" + subscriber)
}

var errHeaders = errors.New("rabbitmq: headers exceed a limit of AMQP")

// headerLimit refuses headers that the client would truncate, or for which the server would close the connection.
type headerLimit struct{ message.Publisher }

func (p headerLimit) Publish(topic string, messages ...*message.Message) error {
	for _, m := range messages {
		size := 0
		for name, value := range m.Metadata {
			if len(name) > maxName {
				return fmt.Errorf("%w: the name %.40q… has %d bytes: use at most %d", errHeaders, name, len(name), maxName)
			}
			size += headerOverhead + len(name) + len(value)
		}
		if size > maxHeaders {
			return fmt.Errorf("%w: %d bytes in total: use at most %d", errHeaders, size, maxHeaders)
		}
	}
	return p.Publisher.Publish(topic, messages...)
}
