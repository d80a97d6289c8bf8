package commands

import (
	"github.com/daybook-go/daybook/internal/consumer"
	"github.com/daybook-go/daybook/outbox"
)

// Source supplies a dispatcher with commands. It is either [Local] or an [*outbox.Subscription] to [Topic].
type Source interface {
	consumer.Source
	consumer.Beginner
	// Carries describes the source's content. It must be "topic commands".
	Carries() string
	// StartsAt returns the start position. It must be the beginning, or earlier commands would never run.
	StartsAt() outbox.Start
	// Schema returns the PostgreSQL schema of the store.
	Schema() string
}

// subscriberGroup identifies the dispatcher as a subscriber of Topic, so that cleaning the outbox waits for it.
const subscriberGroup = "dispatcher"

// Local returns a source that reads commands directly from the outbox, without a relay or broker. Pass the result of a
// separate call of store.Outbox() as rows.
//
// The alternative is an [outbox.Subscription] to [Topic] that starts at the beginning and has no CatchUp. A program can
// switch between the two at any restart without losing, repeating or reordering commands.
//
// A relay publishes commands and the replies to sagas even if no process reads them from the broker. If the store has
// no relay, a dispatcher with this source removes finished commands and consumed saga replies from the outbox. It stops
// at the first message that needs a relay.
func Local(rows outbox.Rows) Source {
	direct, err := outbox.NewDirect(rows, outbox.SubscriptionConfig{Topic: Topic, Group: subscriberGroup})
	if err != nil {
		return nil // rows is nil, which NewDispatcher reports
	}
	return &localSource{direct, rows}
}

type localSource struct {
	*outbox.Direct
	rows outbox.Rows
}
