package outbox

import (
	"cmp"
	"fmt"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/command/ability"
	"github.com/daybook-go/daybook/internal/worker/broker"
)

// publisherAbilities says what a relay may do with its publisher beyond passing it single messages.
type publisherAbilities struct {
	classify eventstore.Classifier // nil if the relay must probe the broker
	lanes    int                   // for small messages; 0 if the publisher has no preference
	maxBatch int                   // 0 if the publisher takes one message at a time
	timeout  time.Duration         // of one call; 0 if unknown
	off      []ability.Off         // what a wrapper hides
}

// abilitiesOf takes only the lanes and the timeout from a [Broker] behind a wrapper. The wrapper may expect one message in each call, and
// may return errors of its own, which the Broker would take for an outage. classify is Config.Classify.
func abilitiesOf(publisher message.Publisher, classify eventstore.Classifier) publisherAbilities {
	a := publisherAbilities{classify: classify}
	if binding, ok := publisher.(kafkaBinding); ok { // it keeps calls whole, and returns their errors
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
