package broker

import (
	"errors"
	"reflect"
	"slices"

	"github.com/ThreeDotsLabs/watermill/message"
)

// OtherTopics stands for the topics that have no broker of their own in a [Router].
const OtherTopics = ""

// ErrNoBroker is the error of a message for which a [Router] has no broker.
var ErrNoBroker = errors.New("the App has several brokers, and none for this topic: call app.Relay(broker, topic), or app.Relay(broker) for all such topics")

// Router is a publisher that passes each topic to its broker. The zero value has no broker.
type Router struct {
	// Brokers holds each broker once. A value that Go cannot compare counts as another broker each time it is added.
	Brokers []message.Publisher
	indexes map[string]int // by topic
}

// Add sends topic, which may be [OtherTopics], to p. It reports false if the topic has another broker.
func (r *Router) Add(topic string, p message.Publisher) bool {
	n := slices.IndexFunc(r.Brokers, func(b message.Publisher) bool { return reflect.ValueOf(p).Comparable() && b == p })
	if taken, ok := r.indexes[topic]; ok {
		return taken == n
	}
	if n < 0 {
		n, r.Brokers = len(r.Brokers), append(r.Brokers, p)
	}
	if r.indexes == nil {
		r.indexes = map[string]int{}
	}
	r.indexes[topic] = n
	return true
}

// Index returns the position of the topic's broker in Brokers, or -1 if it has none. A sole broker gets every topic.
func (r Router) Index(topic string) int {
	if len(r.Brokers) == 1 {
		return 0
	}
	if n, ok := r.indexes[topic]; ok {
		return n
	}
	if n, ok := r.indexes[OtherTopics]; ok {
		return n
	}
	return -1
}

// Publish returns the error of the topic's broker unchanged, or [ErrNoBroker].
func (r Router) Publish(topic string, messages ...*message.Message) error {
	if n := r.Index(topic); n >= 0 {
		return r.Brokers[n].Publish(topic, messages...)
	}
	return ErrNoBroker
}

// Close does nothing, because the application closes its brokers.
func (Router) Close() error { return nil }
