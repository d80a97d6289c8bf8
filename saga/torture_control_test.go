package saga_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/internal/saga/sagamanager"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/outbox/commands"
)

// runInProcess runs a worker in this process until all n orders have ended.
func (w *tortureFixture) runInProcess(n int, name worker) {
	w.t.Helper()
	name.url, name.logs = pgtest.URL(w.pool), &w.logs
	if name.reached == nil {
		name.reached = func(string) {}
	}
	stop := livetest.Start(w.t, name.run)
	if took, ended := w.processOrders(n, undisturbedTimeout, func() {}); !ended {
		w.t.Fatalf("the orders did not end within %v: %s", took, w.describeUnfinished())
	}
	stop()
}

// wantViolation fails the test unless the audit reports a violation that contains text.
func (w *tortureFixture) wantViolation(n int, name, text string) {
	w.t.Helper()
	faults, _, err := w.audit(w.t.Context(), n)
	if err != nil {
		w.t.Fatal(err)
	}
	for _, f := range faults {
		if strings.Contains(f, text) {
			return
		}
	}
	w.t.Errorf("%s: want a violation with %q, got:\n%s", name, text, strings.Join(faults, "\n"))
}

// Eight managers and two dispatchers in one process cause no deadlocks or duplicates. The test then corrupts the data,
// to check that the audit detects it.
func TestTortureConcurrentManagers(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	n := testscale.N(1000)
	if testscale.Factor() < 1 { // 50 orders cover all fates
		n = 50
	}
	w := newTortureFixture(t)
	w.runInProcess(n, worker{managers: 8, dispatchers: 2})
	w.verify(n)
	if t.Failed() {
		return
	}
	e, err := orderEvents.Encode(held{keyOf(20), 1})
	if err != nil {
		t.Fatal(err)
	}
	e.Metadata.CausationID = uuid.NewString()
	if _, err := w.store.Append(t.Context(), eventstore.To(eventstore.NewStreamID("goods", orderOf(20, n).Goods), eventstore.AnyVersion, e)); err != nil {
		t.Fatal(err)
	}
	w.wantViolation(n, "held twice", keyOf(20)+" (smooth) caused")
	w.wantViolation(n, "held twice", "pieces in total")
	for _, c := range []struct{ name, sql, text string }{
		{"a step done twice", `INSERT INTO daybook.saga_history (saga, key, run, entry, kind, step, text)
			SELECT saga, key, run, 1000, kind, step, text FROM daybook.saga_history WHERE key = 'o21' AND kind = 'answered' AND step = 'goods'`, "o21 run 1: goods answered"},
		{"a step undone twice", `INSERT INTO daybook.saga_history (saga, key, run, entry, kind, step, text)
			SELECT saga, key, run, 1000, kind, step, text FROM daybook.saga_history WHERE key = 'o4' AND kind = 'undone' AND step = 'goods'`, "o4 run 1: goods undone"},
		{"wrong end state", "UPDATE daybook.sagas SET state = 'compensated' WHERE key = 'o22'", "o22 is compensated"},
		{"no end", "UPDATE daybook.sagas SET ended_at = NULL WHERE key = 'o23'", "o23 is completed"},
		{"no instance", "DELETE FROM daybook.sagas WHERE key = 'o24'", "o24 has not started"},
		{"a timer", "INSERT INTO daybook.timers (queue, name, due_at, visible_at) VALUES ('saga:order', 'x', now(), now())", "1 leftover timers"},
	} {
		if k := livetest.Exec(t, w.pool, c.sql); k != 1 {
			t.Fatalf("%s: changed %d rows, want 1", c.name, k)
		}
		w.wantViolation(n, c.name, c.text)
	}
}

// duplicatingSender sends each command twice, the second time with a new ID. It simulates IDs that change with each
// attempt.
type duplicatingSender struct{ sagamanager.Sender }

func (r duplicatingSender) Enqueue(ctx context.Context, tx pgx.Tx, name string, meta []eventstore.Metadata, list []flow.Command) error {
	var again []bus.Command
	for i, c := range list {
		again = append(again, bus.Command{
			ID: uuid.New(), Type: c.Type, Data: c.Data, ContentType: c.ContentType, Target: c.Target, Undoes: c.Undoes, Metadata: meta[i],
		})
	}
	return errors.Join(r.Sender.Enqueue(ctx, tx, name, meta, list), commands.Enqueue(ctx, tx, again...))
}

// The audit detects the duplicate effects of a command that is resent with a new ID.
func TestTortureDetectsUnstableIDs(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	const n = 20
	w := newTortureFixture(t)
	w.runInProcess(n, worker{managers: 1, dispatchers: 1, sender: func(s sagamanager.Sender) sagamanager.Sender { return duplicatingSender{s} }})
	w.wantViolation(n, "ids by attempt", "held:2")
	w.wantViolation(n, "ids by attempt", "cents in total")
}

// Without idempotent handlers, the commands in flight when a worker is killed take effect twice. The audit detects
// this.
func TestTortureDetectsMissingIdempotency(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	const n = 2 * orderBatch
	w := newTortureFixture(t)
	w.env = []string{tortureForgetful + "=1"}
	const kills = 8 // not every kill interrupts a command whose repetition is visible
	next := func() *workerProcess {
		if w.kills >= kills {
			return w.spawn()
		}
		return w.spawn(fmt.Sprintf("%s=executed:%d:kill", tortureAt, 5+w.kills))
	}
	w.alive = append(w.alive, next(), next())
	took, ended := w.processOrders(n, undisturbedTimeout, func() {
		for i, p := range w.alive {
			select {
			case <-p.Done():
				w.kills++
				w.alive[i] = next()
			default:
			}
		}
	})
	w.killAll()
	if !ended || w.kills == 0 {
		t.Fatalf("%d kills in %v: %s", w.kills, took, w.describeUnfinished())
	}
	w.wantViolation(n, "forgetful receivers", " effects")
	w.wantViolation(n, "forgetful receivers", "caused")
}
