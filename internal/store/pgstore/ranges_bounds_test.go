package pgstore_test

import (
	"context"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/command/dispatch/queue"
	"github.com/daybook-go/daybook/internal/command/protocol"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// Each outbox row spans several table partitions, and the readers start on both sides of every partition's start.
func TestBoundsSkipNothing(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	ctx := t.Context()
	store := openStore(t, smallRanges(t), pgstore.Config{Routes: []eventstore.Route{{Topic: "all"}}})
	id := newStream("long")
	for range 8 {
		livetest.Check(t, store.EnsureRanges(ctx))
		mustExec(t, store.Pool(), `SELECT daybook.ensure_ranges(4)`)
		mustAppend(t, store, eventstore.To(id, eventstore.AnyVersion, manyEvents(260)...))
	}
	partition := streamEvents(t, store, id)[0].Partition
	outbox := store.Outbox()
	for start := int64(101); start <= 2001; start += 100 {
		for next := start - 1; next <= start+1; next++ {
			after := eventstore.PositionAt(next - 1)
			all, err := store.Log().ReadPage(ctx, after, eventstore.Filter{}, 1)
			livetest.Check(t, err)
			filtered, err := store.Log().ReadPage(ctx, after, eventstore.Filter{Categories: []string{id.Category}}, 1)
			livetest.Check(t, err)
			keyed, err := store.Log().ReadSequence(ctx, partition, id.String(), after, eventstore.Position{}, eventstore.Filter{}, 1)
			livetest.Check(t, err)
			sent, err := outbox.ReadPage(ctx, protocol.OutboxQuery{Partition: protocol.AllPartitions, After: after, Limit: 1})
			livetest.Check(t, err)
			want := eventstore.PositionAt(next)
			if got := [...]eventstore.Position{all.Through, filtered.Through, keyed.Through, sent.Through}; got != [...]eventstore.Position{want, want, want, want} {
				t.Fatalf("the pages of one event after %s end at %v", after, got)
			}
		}
	}
}

func TestQueueAndClosingLockNoOldTablePartition(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithTimeout(t.Context(), livetest.Timeout)
	defer cancel()
	pool := pgtest.New(t)
	table := queue.Table{Schema: "daybook"}
	enqueue := func() int64 {
		mustExec(t, pool, insertMessageSQL, "commands", "k", []byte("x"))
		return queryValue[int64](t, pool, `SELECT daybook.last_drawn()`)
	}
	add := func(position int64) {
		b := &pgx.Batch{}
		table.Lock(b, queue.Clock{})
		table.Add(b, queue.Claimant{}, 0, []queue.Addition{{State: queue.State{Position: position}}}, queue.Arrivals{})
		livetest.Check(t, pool.SendBatch(ctx, b).Close())
	}
	old := enqueue()
	mustExec(t, pool, `SELECT setval('daybook.log_position', 15000000), daybook.ensure_ranges(2)`)
	add(enqueue())
	store := openStore(t, pool, pgstore.Config{})

	lock := beginTx(t, pool)
	mustExec(t, lock, `LOCK daybook.events_1, daybook.outbox_1`)
	add(enqueue())
	w := eventstore.To(newStream("closed"), eventstore.NoStream, newEvent("1"))
	w.Closes = true
	_, err := store.Append(ctx, w)
	livetest.Check(t, err)
	mustCommit(t, lock)

	add(old)
	if got := queryValue[int](t, pool, `SELECT count(*) FROM daybook.queued_commands`); got != 3 {
		t.Errorf("the queue has %d commands, want 3", got)
	}
	if !queryValue[bool](t, pool, `SELECT closed FROM daybook.streams`) {
		t.Error("the stream is open")
	}
}
