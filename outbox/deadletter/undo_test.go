package deadletter

import (
	"errors"
	"testing"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/internal/worker/parking"
)

func (fx *fixture) discard(id uuid.UUID) {
	fx.t.Helper()
	must[Discards](fx.t)(fx.letters.Discard(fx.t.Context(), One(id), operator))
}

func (fx *fixture) undo(id uuid.UUID) Detail {
	fx.t.Helper()
	if err := fx.letters.Undo(fx.t.Context(), id, operator); err != nil {
		fx.t.Fatal(err)
	}
	return must[Detail](fx.t)(fx.letters.Show(fx.t.Context(), id))
}

func TestUndoReopensBeforeQueuedMessages(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	fx := newFixture(t, Config{})
	wk := fx.worker("orders")
	a := fx.append("a", "x")
	a2 := fx.append("a", "y")
	id := wk.fail(a, "odd")
	wk.queue(a2)
	wantRefused(t, fx.letters.Undo(t.Context(), id, operator), "undo "+id.String(), "it is parked, not discarded")
	fx.discard(id)
	wk.acquire()
	d := fx.undo(id)
	if d.State != Parked || d.Round != 0 || d.Attempts != 1 || d.Reason != "" || d.ClosedBy != "" || !d.ClosedAt.IsZero() || len(d.Actions) != 2 || d.Actions[1].What != "undo" {
		t.Errorf("got %+v, want a parked dead letter with an undo action", d)
	}
	if q := d.Waiting; q == nil || q.State != "parked" || q.First != a.Position || q.Last != a2.Position || q.Queued != 1 {
		t.Errorf("got blocked key %+v, want it parked with 1 queued message", q)
	}
	if !wk.fenced() {
		t.Error("the worker committed with stale blocked keys")
	}
	wk.acquire()
	if l, err := parking.ReadDeadLetter(t.Context(), fx.pool, wk.owner, parking.Key{PartitionKey: "order-a"}); err != nil || l.ID != id {
		t.Errorf("ReadDeadLetter = %s, %v; want the reopened dead letter", l.ID, err)
	}
	if err := fx.letters.Undo(t.Context(), uuid.New(), operator); !errors.Is(err, ErrNotFound) {
		t.Errorf("unknown dead letter: got %v, want ErrNotFound", err)
	}
}

func TestUndoSeesNoOrderInMissingHistory(t *testing.T) {
	t.Parallel()
	fx := newFixture(t, Config{})
	fx.append("a", "x")
	for table, src := range map[string]source{"events": {}, "outbox": {topic: "orders"}} {
		tx := must[pgx.Tx](t)(fx.pool.Begin(t.Context()))
		must[pgconn.CommandTag](t)(tx.Exec(t.Context(), fx.letters.sql("ALTER TABLE {schema}."+table+" DETACH PARTITION {schema}."+table+"_1")))
		if _, err := fx.letters.findLater(t.Context(), tx, Letter{}, src, 0, 1); !errors.Is(err, eventstore.ErrHistory) {
			t.Errorf("without a table partition of %s: got %v, want ErrHistory", table, err)
		}
		_ = tx.Rollback(t.Context())
	}
}

func TestUndoAfterKeyWasReleased(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	fx := newFixture(t, Config{})
	wk := fx.worker("orders")
	id := wk.fail(fx.append("a", "x"), "odd")
	fx.discard(id)
	wk.acquire()
	wk.advanceTo(fx.append("b", "x")) // another partition key
	later := fx.append("a", "y")      // stored, but not reached by the consumer
	if d := fx.undo(id); d.State != Parked || d.Waiting == nil || d.Waiting.Queued != 0 {
		t.Errorf("got %+v, want it parked with no queued messages", d)
	}
	// A worker without blocked keys does not poll for changes, so Undo must revoke its lease.
	if n := queryValue[int](fx, `SELECT count(*)::int FROM daybook.segments WHERE epoch > $1`, wk.epoch); n != 1 {
		t.Error("Undo did not revoke the worker's lease")
	}
	wk.acquire()
	wk.queue(later)
	fx.discard(id)
	wk.acquire()
	wk.drain("order-a", later)
	err := fx.letters.Undo(t.Context(), id, operator)
	wantRefused(t, err, "position "+later.Position.String(), "has taken effect since")
	if d := must[Detail](t)(fx.letters.Show(t.Context(), id)); d.State != Discarded || d.Waiting != nil {
		t.Errorf("after a refused Undo: got %+v, want it still discarded", d)
	}
}

// A later event of another stream prevents the undo if it has the same partition key.
func TestUndoChecksAllStreamsOfKey(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	fx := newFixture(t, Config{})
	wk := fx.worker("orders")
	a := fx.append("a", "x")
	id := wk.fail(a, "odd")
	other := fx.appendKeyed("line", "1", "order-a")
	fx.discard(id)
	wk.acquire()
	wk.advanceTo(other)
	wantRefused(t, fx.letters.Undo(t.Context(), id, operator), "position "+other.Position.String())
}

func TestUndoWhileKeyDrains(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	fx := newFixture(t, Config{})
	wk := fx.worker("orders")
	a, a2, a3 := fx.append("a", "1"), fx.append("a", "2"), fx.append("a", "3")
	id := wk.fail(a, "odd")
	wk.queue(a2)
	wk.queue(a3)
	fx.discard(id)
	wk.acquire()
	c := wk.set.Change()
	c.Advance(parking.Key{PartitionKey: "order-a"}, a2.Position, 1)
	wk.mustCommit(wk.checkpoint, c)
	wantRefused(t, fx.letters.Undo(t.Context(), id, operator), "position "+a2.Position.String(), "has taken effect")
}

// a1 and a2 are discarded, and then a3 fails. The discards must be undone in reverse order, and a3 is queued behind
// them.
func TestUndoSeveralDiscards(t *testing.T) {
	t.Parallel()
	fx := newFixture(t, Config{})
	wk := fx.worker("orders")
	a1, a2, a3 := fx.append("a", "1"), fx.append("a", "2"), fx.append("a", "3")
	first := wk.fail(a1, "odd")
	wk.queue(a2)
	wk.queue(a3)
	fx.discard(first)
	wk.acquire()
	second := wk.fail(a2, "odd too")
	fx.discard(second)
	wk.acquire()
	third := wk.fail(a3, "odd three")
	wantRefused(t, fx.letters.Undo(t.Context(), first, operator), "position "+a2.Position.String(), "undo dead letter "+second.String()+" first")
	if d := fx.undo(second); d.Waiting.First != a2.Position || d.Waiting.Last != a3.Position {
		t.Errorf("after undoing the second: got key %+v, want it blocked from a2 to a3", d.Waiting)
	}
	if d := must[Detail](t)(fx.letters.Show(t.Context(), third)); d.State != Behind || d.Reason != "letter "+second.String()+" was put back before it" {
		t.Errorf("third dead letter: got %+v, want it behind the second", d)
	}
	_, err := fx.letters.Redrive(t.Context(), One(third), operator)
	wantRefused(t, err, "it is behind")
	if d := fx.undo(first); d.Waiting.First != a1.Position || d.State != Parked {
		t.Errorf("first dead letter: got %+v, want it parked and blocking its key", d)
	}
	if n := queryValue[int](fx, `SELECT count(*)::int FROM daybook.letters WHERE state IN ('parked', 'retrying')`); n != 1 {
		t.Errorf("got %d open dead letters for one key, want 1", n)
	}
	// The messages are retried in order. A message that fails again reopens its own dead letter.
	wk.acquire()
	key := parking.Key{PartitionKey: "order-a"}
	l := must[parking.DeadLetter](t)(parking.ReadDeadLetter(t.Context(), fx.pool, wk.owner, key))
	c := wk.set.Change()
	c.CloseDeadLetter(l, fx.base)
	wk.mustCommit(wk.checkpoint, c)
	if again := wk.fail(a2, "odd too"); again != second {
		t.Errorf("got dead letter %s, want %s reopened", again, second)
	}
	if d := must[Detail](t)(fx.letters.Show(t.Context(), second)); d.State != Parked || d.Attempts != 2 || !d.ClosedAt.IsZero() {
		t.Errorf("second dead letter: got %+v, want it parked after 2 attempts", d)
	}
}

// An inbox cannot search for later messages of a key, so any progress in the partition prevents the undo.
func TestUndoForInbox(t *testing.T) {
	t.Parallel()
	fx := newFixture(t, Config{})
	wk := fx.worker("orders")
	fx.exec(`UPDATE daybook.consumers SET kind = 'inbox'`)
	id := wk.fail(fx.append("a", "x"), "odd")
	fx.discard(id)
	if d := fx.undo(id); d.State != Parked {
		t.Errorf("Undo before any progress: got %+v, want it parked", d)
	}
	fx.discard(id)
	wk.acquire()
	wk.advanceTo(fx.append("b", "x"))
	wantRefused(t, fx.letters.Undo(t.Context(), id, operator), "may have been processed")
}

// For a projection that consumes a topic, Undo searches the outbox for later messages.
func TestUndoForTopicConsumer(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	fx := newFixture(t, Config{})
	wk := fx.worker("sales")
	fx.exec(`UPDATE daybook.consumers SET source = 'topic sales'`)
	message := func(key string) (position int64) {
		t.Helper()
		return queryValue[int64](fx, `INSERT INTO daybook.outbox (first_position, last_position, id, partition, topic, key, type, content_type, data)
			SELECT p, p, gen_random_uuid(), daybook.partition_of($1, 64), 'sales', $1, 'x', 'text/plain', 'x' FROM nextval('daybook.log_position') p
			RETURNING first_position`, key)
	}
	at := message("k")
	f := wk.failure(fx.append("ignored", "x"), "too large")
	f.Message.PartitionKey, f.Message.Partition = "k", queryValue[int](fx, `SELECT daybook.partition_of('k', 64)`)
	f.Message.Position = eventstore.PositionAt(at)
	c := wk.set.Change()
	c.Park(f)
	wk.mustCommit(at, c)
	id := parking.DeadLetterID(wk.owner, "", f.Message.Position)
	fx.discard(id)
	wk.acquire()
	wk.mustCommit(message("other"), wk.set.Change())
	if d := fx.undo(id); d.Waiting == nil || d.State != Parked {
		t.Errorf("after Undo: got %+v, want it parked", d)
	}
	fx.discard(id)
	wk.acquire()
	next := message("k")
	wk.mustCommit(next, wk.set.Change())
	wantRefused(t, fx.letters.Undo(t.Context(), id, operator), "has taken effect since")
	fx.exec(`UPDATE daybook.store SET outbox_cleaned = $1`, next)
	wantRefused(t, fx.letters.Undo(t.Context(), id, operator), "cleaned beyond it")

	fx.exec(`UPDATE daybook.consumers SET kind = 'relay', source = ''`)
	wantRefused(t, fx.letters.Undo(t.Context(), id, operator), "notified of the discard", "enqueue it again")
}

func TestUndoIgnoresUnhandledEventsOfATopic(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	fx := newFixture(t, Config{})
	wk := fx.worker("sales")
	fx.exec(`UPDATE daybook.consumers SET source = 'topic sales'`)
	fx.exec(`INSERT INTO daybook.projection_versions (consumer, version, role, types) VALUES ('sales', 1, 'active', '{order.placed}')`)
	id := wk.fail(fx.append("a", "x"), "odd")
	fx.discard(id)
	wk.acquire()
	paid := fx.append("a", "y")
	fx.exec(`INSERT INTO daybook.outbox (first_position, last_position, from_version, to_version, partition, topic, key, stream_id)
		SELECT position, position, version, version, partition, 'sales', stream_id, stream_id FROM daybook.events WHERE position = $1`, paid.Position.Ordinal())
	wk.advanceTo(paid)
	if d := fx.undo(id); d.State != Parked {
		t.Errorf("after Undo: got %+v, want it parked", d)
	}

	fx.discard(id)
	fx.exec(`UPDATE daybook.projection_versions SET types = '{order.placed, order.paid}'`)
	wantRefused(t, fx.letters.Undo(t.Context(), id, operator), "position "+paid.Position.String(), "has taken effect since")
}
