package inboxworker

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync/atomic"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/outbox/inbox"
)

// countPlaceholders returns the number of placeholders for messages that are blocked at the relay.
func (fx *fixture) countPlaceholders() int {
	return queryValue[int](fx, "SELECT count(*)::int FROM daybook.held WHERE topic = '' AND NOT present")
}

// A key that is blocked at the relay does not block the other keys of its partition.
func TestSkipMarkerBlocksOnlyItsKey(t *testing.T) {
	t.Parallel()
	fx := newFixture(t)
	in := fx.inbox(fx.config(), recordMessage)
	stop := fx.start(in)
	refused := fx.pub.nextN(3, func(int) int { return 1 })
	others := fx.pub.nextN(20, func(i int) int { return 1 + 8*(1+i%3) }) // other keys in the same partition
	for _, m := range refused {
		fx.broker.send(m.skip())
	}
	fx.broker.send(events(others)...)
	fx.waitApplied(len(others))
	fx.waitAcked()
	if n := fx.countPlaceholders(); n != 3 {
		t.Errorf("got %d placeholders, want 3", n)
	}
	joins := fx.pub.next(1) // an ordinary message, from a relay that does not know that the key is blocked
	fx.broker.send(joins.event())
	fx.waitAcked()
	stop()
	fx.start(fx.inbox(fx.config(), recordMessage)) // a new worker loads the placeholders
	for _, m := range refused[:2] {
		fx.broker.send(m.skip(), m.redriven(), m.redriven(), m.skip())
	}
	fx.waitApplied(len(others) + 2)
	fx.waitAcked()
	if n := queryValue[int](fx, "SELECT count(*)::int FROM applied WHERE position = $1", joins.position); n != 0 {
		t.Error("an ordinary message overtook a blocked one")
	}
	fx.broker.send(refused[2].redriven())
	fx.wantExactly(append(append(refused, joins), others...))
	fx.broker.send(refused[0].skip(), refused[1].redriven(), joins.event())
	fx.waitAcked()
	fx.wantExactly(append(append(refused, joins), others...))
}

// The inbox stops waiting for a message that an operator discarded at the relay.
func TestDiscardMarkerReleasesKey(t *testing.T) {
	t.Parallel()
	fx := newFixture(t)
	fx.start(fx.inbox(fx.config(), recordMessage))
	refused := fx.pub.nextN(3, func(int) int { return 1 })
	for _, m := range refused {
		fx.broker.send(m.skip())
	}
	fx.waitAcked()
	fx.broker.send(refused[0].skip(), refused[0].discarded())
	fx.broker.send(refused[1].redriven(), refused[2].redriven(), refused[0].discarded())
	fx.wantExactly(refused[1:])
	lone := fx.pub.next(2)
	fx.broker.send(lone.skip())
	fx.waitAcked()
	fx.broker.send(lone.discarded())
	fx.wantExactly(refused[1:])
}

// A redriven message whose skip marker was lost is applied after Config.HoldFor.
func TestRedrivenMessageWithoutMarker(t *testing.T) {
	t.Parallel()
	fx := newFixture(t)
	fx.start(fx.inbox(fx.config(), recordMessage))
	a, b, c := fx.pub.next(1), fx.pub.next(1), fx.pub.next(9)
	fx.broker.send(a.redriven(), b.discarded(), c.event())
	fx.wantExactly([]*logEntry{a, c})
	fx.waitAcked()
}

// A key stays in order when some of its messages fail in the handler and others are blocked at the relay.
func TestFailuresAroundMarkersKeepOrder(t *testing.T) {
	t.Parallel()
	fx := newFixture(t)
	all := fx.pub.nextN(6, func(int) int { return 1 })
	var broken atomic.Bool
	broken.Store(true)
	cfg := fx.config()
	cfg.Attempts = 1000
	fx.start(fx.inbox(cfg, func(ctx context.Context, tx pgx.Tx, m inbox.Message) error {
		if p := m.Position.Ordinal(); broken.Load() && (p == all[0].position || p == all[4].position) {
			return errors.New("no such article")
		}
		return recordMessage(ctx, tx, m)
	}))
	fx.broker.send(all[0].event(), all[1].event(), all[2].skip(), all[3].skip(), all[4].event(), all[5].event())
	fx.waitAcked()
	fx.broker.send(all[3].redriven())
	fx.waitAcked()
	broken.Store(false)
	fx.waitApplied(2)
	broken.Store(true)
	fx.broker.send(all[2].redriven())
	fx.waitApplied(4)
	fx.waitAcked()
	broken.Store(false)
	fx.wantExactly(all)
}

// Redriven messages are duplicated and reordered, a stalled relay publishes blocked messages late, and the worker
// restarts.
func TestHostileRedrives(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	for _, seed := range seeds(4) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Parallel()
			fx := newFixture(t)
			fx.broker.prefetch = 3
			random := rand.New(rand.NewPCG(seed, 11))
			cfg := fx.config()
			cfg.HoldAtMost, cfg.BatchSize = 10, 9
			want := fx.pub.nextN(300, func(int) int { return random.IntN(24) })
			blocked := map[string]bool{}
			var first, second []*message.Message
			for _, m := range want {
				blocked[m.key] = blocked[m.key] || random.IntN(40) == 0
				if !blocked[m.key] {
					first = append(first, m.event())
					continue
				}
				first = append(first, m.skip())
				if random.IntN(8) == 0 { // a stalled relay publishes the original late
					second = append(second, m.event())
				}
				second = append(second, m.skip(), m.redriven())
				if random.IntN(4) == 0 {
					second = append(second, m.redriven(), m.skip())
				}
			}
			stop := fx.start(fx.inbox(cfg, recordMessage))
			fx.broker.send(shuffled(random, first, 8)...)
			if random.IntN(2) == 0 {
				fx.waitAcked()
			}
			stop()
			stop = fx.start(fx.inbox(cfg, recordMessage))
			fx.broker.send(shuffled(random, second, 30)...)
			fx.wantExactly(want)
			fx.waitAcked()
			stop()
		})
	}
}
