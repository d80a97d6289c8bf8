package e2e_test

import (
	"errors"
	"fmt"
	"sync/atomic"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/messaging/delivery"
	"github.com/daybook-go/daybook/internal/ops/letteradmin"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/outbox"
	"github.com/daybook-go/daybook/outbox/deadletter"
)

// fixablePublisher rejects messages until it is fixed. It always accepts the relay's markers and heads.
type fixablePublisher struct{ fixed atomic.Bool }

func (*fixablePublisher) Close() error { return nil }

func (p *fixablePublisher) Publish(_ string, messages ...*message.Message) error {
	for _, m := range messages {
		if got, err := outbox.Decode(m); err != nil || got.Kind.IsMessage() && !p.fixed.Load() {
			return errors.New("rejected")
		}
	}
	return nil
}

// The second item of the redrive becomes available only after the canary item, when no key is blocked any more.
func TestRelayFinishesRedriveOfDiscardedDeadLetters(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	ctx, pool := t.Context(), pgtest.New(t)
	relay, err := delivery.NewRelay(pool, livetest.Store(t, pool, pgstore.Config{}).Outbox(), new(fixablePublisher), delivery.Config{
		Classify: func(error) eventstore.FailureKind { return eventstore.Permanent },
	})
	livetest.Check(t, err)
	livetest.Check(t, pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error { // one partition key, so one segment
		return outbox.Enqueue(ctx, tx,
			outbox.Message{Topic: "orders", Key: "a", Type: "test.sent", ContentType: "text/plain", Data: []byte("1")},
			outbox.Message{Topic: "invoices", Key: "a", Type: "test.sent", ContentType: "text/plain", Data: []byte("2")})
	}))
	stop := livetest.Start(t, relay.Run)
	livetest.Until(t, pool, "both keys are parked", "SELECT count(*) = 2 FROM daybook.letters WHERE state = 'parked'")
	stop()

	letters, err := letteradmin.New(pool, deadletter.Config{})
	livetest.Check(t, err)
	all := deadletter.Matching(deadletter.Filter{Consumer: "outbox-relay"})
	_, err = letters.Redrive(ctx, all, deadletter.Options{Actor: "ann", Canary: 1})
	livetest.Check(t, err)
	_, err = letters.Discard(ctx, all, deadletter.Options{Actor: "ann", Reason: "test"})
	livetest.Check(t, err)

	livetest.Start(t, relay.Run)
	livetest.Until(t, pool, "both keys are released", "SELECT count(*) = 0 FROM daybook.parked")
	livetest.Until(t, pool, "the redrive is done", "SELECT state = 'done' FROM daybook.redrives")
}

// An idle relay starts each redrive item when it is due, and does not wait for its next poll.
func TestRelayRedrivesWithoutPauses(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	const keys = 300 // at two items per poll, they would exceed livetest.Timeout
	ctx, pool := t.Context(), pgtest.New(t)
	publisher := new(fixablePublisher)
	relay, err := delivery.NewRelay(pool, livetest.Store(t, pool, pgstore.Config{}).Outbox(), publisher, delivery.Config{
		Classify: func(error) eventstore.FailureKind { return eventstore.Permanent },
	})
	livetest.Check(t, err)
	messages := make([]outbox.Message, keys)
	for i := range messages { // one partition key, so one segment
		messages[i] = outbox.Message{Topic: fmt.Sprint("topic", i), Key: "a", Type: "test.sent", ContentType: "text/plain", Data: []byte("1")}
	}
	livetest.Check(t, pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error { return outbox.Enqueue(ctx, tx, messages...) }))
	livetest.Start(t, relay.Run)
	livetest.Until(t, pool, "all keys are parked", fmt.Sprint("SELECT count(*) = ", keys, " FROM daybook.letters WHERE state = 'parked'"))

	publisher.fixed.Store(true)
	letters, err := letteradmin.New(pool, deadletter.Config{})
	livetest.Check(t, err)
	_, err = letters.Redrive(ctx, deadletter.Matching(deadletter.Filter{Consumer: "outbox-relay"}), deadletter.Options{Actor: "ann"})
	livetest.Check(t, err)
	livetest.Until(t, pool, "the redrive is done", "SELECT state = 'done' FROM daybook.redrives")
}
