package delivery

import (
	"context"
	"errors"
	"sync/atomic"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/command/protocol"
	"github.com/daybook-go/daybook/internal/worker/consumer"
	"github.com/daybook-go/daybook/outbox"
)

// Direct reads a topic from the outbox, without a broker. It delivers the same messages in the same order as a
// [Subscription], so a consumer can switch between the two without losing or repeating a message.
//
// A Direct needs no relay. Without a relay, however, published events and enqueued messages are never removed from the
// outbox.
//
// A Direct is safe for concurrent use.
type Direct struct {
	sub    *Subscription
	reader atomic.Pointer[string] // name of the consumer that called Begin last
}

var (
	_ consumer.NamedSource = (*Direct)(nil)
	_ consumer.Beginner    = (*Direct)(nil)
)

// NewDirect returns a Direct for cfg.Topic. It validates cfg and reports all problems together, without accessing the
// database. It ignores cfg.Buffer and cfg.Silence.
func NewDirect(rows Rows, cfg SubscriptionConfig) (*Direct, error) {
	sub, err := newSubscription(rows, cfg)
	if err != nil {
		return nil, err
	}
	return &Direct{sub: sub}, nil
}

// Carries describes the messages that the source delivers. See [Subscription.Carries].
func (d *Direct) Carries() string { return d.sub.Carries() }

// StartsAt returns [SubscriptionConfig.StartAt].
func (d *Direct) StartsAt() outbox.Start { return d.sub.StartsAt() }

// Schema returns the PostgreSQL schema of the store.
func (d *Direct) Schema() string { return d.sub.Schema() }

// ReadPage reads a page of the topic. See [Subscription.ReadPage].
func (d *Direct) ReadPage(ctx context.Context, after eventstore.Position, f eventstore.Filter, limit int) (protocol.Page, error) {
	page, err := d.sub.ReadPage(ctx, after, f, limit)
	var lost *outbox.LostError
	if name := d.reader.Load(); name != nil && errors.As(err, &lost) {
		lost.Consumer = *name
	}
	return page, err
}

// Wait blocks until there may be new messages. See [Subscription.Wait].
func (d *Direct) Wait(ctx context.Context, after eventstore.Position) error {
	return d.sub.Wait(ctx, after)
}

// Begin registers a consumer and returns its start position. See [Subscription.Begin].
func (d *Direct) Begin(ctx context.Context, db *pgxpool.Pool, ref consumer.Ref) (eventstore.Position, error) {
	d.reader.Store(&ref.Name)
	return d.sub.Begin(ctx, db, ref)
}
