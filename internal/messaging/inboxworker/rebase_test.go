package inboxworker

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/outbox/inbox"
)

// restoredAt returns a publisher whose store was restored to its state after the first n messages.
func restoredAt(first []*logEntry, n int) *publisher {
	p := newPublisher(8)
	p.position = first[n-1].position
	for _, m := range first[:n] {
		p.tails[m.partition] = m.position
	}
	return p
}

// Held messages of a lost history must not replace the new history's messages at the same positions.
func TestNewEpochWithBlockedKeys(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	fx := newFixture(t)
	cfg := fx.config()
	first := fx.pub.nextN(40, func(i int) int { return i % 8 })
	restored := restoredAt(first, 10)
	second := restored.nextN(40, func(i int) int { return i % 8 })
	for _, m := range second {
		m.data = "new " + m.data
	}
	// One key is blocked before the restore point, one after it, and one at the relay.
	bad := map[int64]bool{first[3].position: true, first[12].position: true}
	var fixed, again atomic.Bool
	handler := func(ctx context.Context, tx pgx.Tx, m inbox.Message) error {
		at := m.Position.Ordinal()
		if !fixed.Load() && (bad[at] || again.Load() && at == second[2].position) {
			return errors.New("no such article")
		}
		return recordMessage(ctx, tx, m)
	}
	cfg.Classify = func(error) eventstore.FailureKind { return eventstore.Permanent }
	in := fx.inbox(cfg, handler)
	stop := fx.start(in)
	for _, m := range first {
		if m == first[13] {
			fx.broker.send(m.skip())
			continue
		}
		fx.broker.send(m.event())
	}
	fx.waitAcked()
	fx.eventually("three keys are blocked", func() bool { return queryValue[int](fx, "SELECT count(*)::int FROM daybook.parked") == 3 })
	stop()
	fx.exec("DELETE FROM applied WHERE position > $1", first[9].position)
	err := inbox.Rebase(t.Context(), fx.pool, inbox.Ref{Name: "stock"}, inbox.Base{
		Partition: inbox.AllPartitions, Position: eventstore.PositionAt(first[9].position), Epoch: restored.epoch,
	}, inbox.By{Actor: "ann", Reason: "restored to yesterday"})
	if err != nil {
		t.Fatal(err)
	}
	if n := queryValue[int](fx, "SELECT count(*)::int FROM daybook.letters WHERE state = 'discarded' AND closed_by = 'ann' AND position = $1", first[12].position); n != 1 {
		t.Errorf("got %d discarded dead letters of the old epoch, want 1", n)
	}
	again.Store(true)
	fx.start(fx.inbox(cfg, handler))
	fx.broker.send(events(second)...)
	fx.waitAcked()
	fx.eventually("two keys are parked", func() bool {
		return queryValue[int](fx, "SELECT count(*)::int FROM daybook.letters WHERE state = 'parked'") == 2
	})
	if data := queryValue[string](fx, "SELECT convert_from(data, 'UTF8') FROM daybook.letters WHERE position = $1", second[2].position); data != second[2].data {
		t.Errorf("the dead letter has payload %q, want %q", data, second[2].data)
	}
	fixed.Store(true)
	fx.exec("UPDATE daybook.letters SET state = 'retrying' WHERE state = 'parked'")
	fx.exec("UPDATE daybook.parked SET state = 'retrying', due_at = clock_timestamp() WHERE state = 'parked'")
	fx.exec("UPDATE daybook.segments SET parked_rev = parked_rev + 1")
	fx.wantExactly(slices.Concat(first[:10], second))
}

// The versions of a lost history must not suppress messages of the new history.
func TestLatestInNewEpoch(t *testing.T) {
	t.Parallel()
	fx := newFixture(t)
	cfg := fx.config()
	cfg.Mode = inbox.Latest
	first := fx.pub.nextN(40, func(i int) int { return i % 8 })
	restored := restoredAt(first, 10)
	second := restored.nextN(8, func(i int) int { return i % 8 })
	stop := fx.start(fx.inbox(cfg, recordMessage))
	fx.broker.send(events(first)...)
	fx.waitApplied(40)
	stop()
	fx.exec("DELETE FROM applied")
	err := inbox.Rebase(t.Context(), fx.pool, inbox.Ref{Name: "stock"}, inbox.Base{
		Partition: inbox.AllPartitions, Position: eventstore.PositionAt(first[9].position), Epoch: restored.epoch,
	}, inbox.By{Actor: "ann", Reason: "restored to yesterday"})
	if err != nil {
		t.Fatal(err)
	}
	fx.start(fx.inbox(cfg, recordMessage))
	fx.broker.send(events(second)...)
	fx.waitApplied(8)
}

// Rebase discards the dead letters and held messages up to the new checkpoint, only in the partitions that it moves.
func TestRebaseWithBlockedKeys(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	for _, partition := range []int{inbox.AllPartitions, 3} {
		fx := newFixture(t)
		cfg := fx.config()
		cfg.Classify = func(error) eventstore.FailureKind { return eventstore.Permanent }
		first := fx.pub.nextN(40, func(i int) int { return i % 8 })
		bad := map[int64]bool{first[3].position: true, first[4].position: true}
		stop := fx.start(fx.inbox(cfg, func(ctx context.Context, tx pgx.Tx, m inbox.Message) error {
			if bad[m.Position.Ordinal()] {
				return errors.New("no such article")
			}
			return recordMessage(ctx, tx, m)
		}))
		for _, m := range first {
			if m == first[11] { // has the same key as first[3]
				fx.broker.send(m.skip())
				continue
			}
			fx.broker.send(m.event())
		}
		fx.waitAcked()
		fx.eventually("two keys are blocked", func() bool { return queryValue[int](fx, "SELECT count(*)::int FROM daybook.parked") == 2 })
		stop()
		to := inbox.Base{Partition: partition, Position: eventstore.PositionAt(fx.pub.position)}
		if err := inbox.Rebase(t.Context(), fx.pool, inbox.Ref{Name: "stock"}, to, inbox.By{Actor: "ann", Reason: "filled from a file"}); err != nil {
			t.Fatal(err)
		}
		moved := 2
		if partition != inbox.AllPartitions {
			moved = 1
		}
		if n := queryValue[int](fx, "SELECT count(*)::int FROM daybook.letters WHERE state = 'discarded' AND closed_by = 'ann' AND reason = 'filled from a file'"); n != moved {
			t.Errorf("got %d discarded dead letters, want %d", n, moved)
		}
		if n := queryValue[int](fx, "SELECT count(*)::int FROM daybook.parked"); n != 2-moved {
			t.Errorf("got %d blocked keys, want %d", n, 2-moved)
		}
		if n := queryValue[int](fx, "SELECT count(*)::int FROM daybook.held WHERE partition = 3"); n != 0 {
			t.Errorf("got %d held messages in the rebased partition, want 0", n)
		}
		// The key continues with new messages. A redriven message from before the checkpoint is dropped.
		before := queryValue[int](fx, "SELECT count(*)::int FROM applied")
		fx.start(fx.inbox(cfg, recordMessage))
		fx.broker.send(first[11].redriven())
		next := fx.pub.next(3)
		fx.broker.send(next.event())
		fx.waitAcked()
		fx.eventually("the new message is applied", func() bool {
			return queryValue[int](fx, "SELECT count(*)::int FROM applied WHERE position = $1", next.position) == 1
		})
		if n := queryValue[int](fx, "SELECT count(*)::int FROM applied"); n != before+1 {
			t.Errorf("got %d newly applied messages, want 1", n-before)
		}
	}
}
