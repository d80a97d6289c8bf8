// Package redisstream tests package outbox/redisstream and keeps the constructors that preceded it.
package redisstream

import (
	"errors"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/redis/go-redis/v9"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/integration"
	"github.com/daybook-go/daybook/integration/internal/legacy"
	"github.com/daybook-go/daybook/outbox"
	"github.com/daybook-go/daybook/outbox/redisstream"
)

// MaxMessage is the size limit of [NewPublisher] in bytes.
const MaxMessage = 16 << 20

// open takes host:port or the path of a Unix socket.
func open(address string) (outbox.Broker, error) {
	return redisstream.New("localhost", redisstream.Config{Configure: func(o *redis.Options) { o.Network, o.Addr = "", address }})
}

// NewPublisher returns a publisher whose streams keep about a million messages.
//
// Deprecated: Use [redisstream.New].
func NewPublisher(address string) (message.Publisher, error) {
	b, err := open(address)
	if err != nil {
		return nil, err
	}
	return integration.Limit(b, MaxMessage), nil
}

// NewSubscriber returns a subscriber that receives the messages published from now on.
//
// Deprecated: Use [redisstream.New].
func NewSubscriber(address string) (message.Subscriber, error) { return NewDurable(address, "") }

// NewDurable returns a member of a consumer group that starts at the beginning of the stream.
//
// Deprecated: Use [redisstream.New].
func NewDurable(address, group string) (message.Subscriber, error) {
	b, err := open(address)
	if err != nil {
		return nil, err
	}
	if group == "" {
		return struct{ message.Subscriber }{b}, nil // hides Durable from inboxes
	}
	return legacy.Durable(b, group), nil
}

// Classify classifies a publish error.
//
// Deprecated: Use [redisstream.Classify].
func Classify(err error) eventstore.FailureKind {
	if _, ok := errors.AsType[*integration.TooLargeError](err); ok {
		return eventstore.Permanent
	}
	return redisstream.Classify(err)
}
