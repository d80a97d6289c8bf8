package delivery

import (
	"cmp"
	"fmt"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/command/ability"
	"github.com/daybook-go/daybook/internal/messaging/broker"
)

// publisherAbilities says what a relay may do with its publisher beyond passing it single messages.
type publisherAbilities struct {
	classify eventstore.Classifier // nil if the relay must probe the broker
	lanes    int                   // for small messages; 0 if the publisher has no preference
	maxBatch int                   // 0 if the publisher takes one message at a time
	timeout  time.Duration         // of one call; 0 if unknown
	off      []ability.Off         // what a wrapper hides
}

// relayBrokers holds the abilities of each of a relay's brokers.
type relayBrokers struct {
	router    broker.Router
	abilities []publisherAbilities // in the order of router.Brokers
	// common has the lanes and the timeout that hold for all brokers, the largest batch, and what any wrapper hides.
	common publisherAbilities
}

// newRelayBrokers takes one broker, or a [broker.Router]. classify is Config.Classify.
func newRelayBrokers(publisher message.Publisher, classify eventstore.Classifier) (b relayBrokers) {
	var routes bool
	if b.router, routes = publisher.(broker.Router); !routes {
		b.router.Add(broker.OtherTopics, publisher)
	}
	for _, p := range b.router.Brokers {
		b.abilities = append(b.abilities, abilitiesOf(p, classify))
	}
	b.common = b.abilities[0]
	for _, a := range b.abilities[1:] {
		b.common.lanes, b.common.timeout = min(b.common.lanes, a.lanes), min(b.common.timeout, a.timeout)
		b.common.maxBatch, b.common.off = max(b.common.maxBatch, a.maxBatch), append(b.common.off, a.off...)
	}
	return b
}

// of returns the abilities of a topic's broker. The messages of a topic without one are parked at once.
func (b *relayBrokers) of(topic string) publisherAbilities {
	if n := b.router.Index(topic); n >= 0 {
		return b.abilities[n]
	}
	return publisherAbilities{classify: func(error) eventstore.FailureKind { return eventstore.Permanent }}
}

// abilitiesOf takes only the lanes and the timeout from a [outbox.Broker] behind a wrapper. The wrapper may expect one
// message in each call, and may return errors of its own, which the Broker would take for an outage. classify is
// Config.Classify.
func abilitiesOf(publisher message.Publisher, classify eventstore.Classifier) publisherAbilities {
	a := publisherAbilities{classify: classify}
	if binding, ok := publisher.(broker.Converter); ok {
		publisher = binding.Publisher
	}
	if p, ok := publisher.(broker.ClassifyingPublisher); ok && classify == nil {
		a.classify = p.Classify
	}
	if p, ok := publisher.(broker.ConcurrentPublisher); ok {
		a.lanes = p.SmallMessageLanes()
	}
	batcher, declared := publisher.(broker.BatchPublisher)
	if declared {
		a.maxBatch = batcher.MaxBatch()
	}
	hidden := broker.FindClient(publisher)
	if hidden.Unreadable && !declared {
		a.addOff(ability.Batches, fmt.Sprintf("Daybook cannot see into the publisher %T, so a broker behind it also loses its lanes and the check of its grants", publisher),
			"if it wraps an outbox.Broker, embed that in a struct")
	}
	client := hidden.Value
	if client == nil {
		return a
	}
	a.timeout = broker.Timeout
	a.lanes = cmp.Or(a.lanes, client.SmallMessageLanes())
	a.maxBatch = min(a.maxBatch, client.MaxBatch())
	if client.MaxBatch() > 0 && !declared {
		a.addOff(ability.Batches, fmt.Sprintf("the broker's wrapper %T may expect one message in each call of Publish", publisher),
			fmt.Sprintf("if it passes on all messages of a call together and adds none, give it the method `MaxBatch() int { return %d }`", client.MaxBatch()))
	}
	if a.classify == nil {
		a.addOff(ability.ClassifiedErrors, fmt.Sprintf("the broker's wrapper %T has no method Classify, so the relay probes the broker and retries a refused message", publisher),
			"embed outbox.Broker in the wrapper, or set the relay's Config.Classify")
	}
	return a
}

func (a *publisherAbilities) addOff(speedup ability.Speedup, cause, remedy string) {
	a.off = append(a.off, ability.Off{Speedup: speedup, Subject: "the relay", Reason: ability.Reason{Cause: cause, Remedy: remedy}})
}
