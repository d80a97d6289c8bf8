package sagamanager

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/command/protocol"
	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/internal/saga/runtime"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// countingSource counts the calls of ReadPage.
type countingSource struct {
	Source
	n atomic.Int64
}

func (c *countingSource) ReadPage(ctx context.Context, after eventstore.Position, f eventstore.Filter, limit int) (protocol.Page, error) {
	c.n.Add(1)
	return c.Source.ReadPage(ctx, after, f, limit)
}

// abandonLease leaves a lease that is never renewed, as a killed process does.
func (w *scriptFixture) abandonLease(consumer, lease string) {
	w.t.Helper()
	if w.exec("UPDATE daybook.segments SET owner = 'dead', expires_at = clock_timestamp() + $2::interval WHERE consumer = $1", consumer, lease) != 1 {
		w.t.Fatalf("there is no consumer %s", consumer)
	}
}

// makeTimersDue makes all timers due now, and checks that there are n.
func (w *scriptFixture) makeTimersDue(n int) {
	w.t.Helper()
	if got := w.exec("UPDATE daybook.timers SET due_at = clock_timestamp(), visible_at = clock_timestamp()"); got != int64(n) {
		w.t.Fatalf("got %d timers, want %d", got, n)
	}
}

// An event that was recorded before a timer was due is applied before the timer, however late it is read.
func TestTimersWaitForEvents(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newScriptFixture(t, script(1))
	stop := w.start(w.manager(fastConfig(), script(1)))
	keys := []string{"a", "b", "c", "d", "e"}
	for _, key := range keys {
		w.open(key, "timer deadline 1h")
		w.awaitInputs(key, 1, "opened")
	}
	stop()
	for _, key := range keys {
		w.poke(key, "cancel deadline")
	}
	w.makeTimersDue(len(keys))
	w.abandonLease("saga-script", "1500 ms")
	m := w.manager(fastConfig(), script(1))
	w.start(m)
	for _, key := range keys {
		w.awaitInputs(key, 1, "opened; poked")
	}
	livetest.Eventually(t, "no timer is left", func() bool { return w.queryInt("SELECT count(*) FROM daybook.timers") == 0 })
	for _, key := range keys {
		if got := w.inputs(key, 1); got != "opened; poked" {
			t.Errorf("%s received %q, want the event and no timer", key, got)
		}
	}
	if fired, failed := m.Totals(runtime.TimersFired)[0], m.Totals(runtime.TimersFailed)[0]; fired != 0 || failed != 0 {
		t.Errorf("got %d fired and %d failed timers, want none", fired, failed)
	}
}

// A reply that was recorded before a timer was due is applied before the timer.
func TestTimersWaitForReplies(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newScriptFixture(t, script(1))
	stop := w.start(w.manager(fastConfig(), script(1)))
	w.open("x", "send pay", "timer deadline 1h")
	w.awaitValue("the sent commands", "1", "SELECT count(*)::text FROM sent")
	stop()
	w.sender.reply(commandID("script", "x", 1, "pay", 1), flow.ReplyDone)
	w.makeTimersDue(1)
	w.abandonLease("saga-script-replies", "1500 ms")
	w.start(w.manager(fastConfig(), script(1)))
	w.awaitInputs("x", 1, "opened; reply pay done; timer deadline")
	if n := w.queryInt("SELECT count(*) FROM daybook.saga_history WHERE kind = 'stuck'"); n != 0 {
		t.Errorf("got %d stuck instances, want 0", n)
	}
}

// A timer is delayed neither by events recorded after its due time, nor by a consumer that has nothing to read.
func TestTimersIgnoreLaterEvents(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newScriptFixture(t, script(1))
	stop := w.start(w.manager(fastConfig(), script(1)))
	w.open("x", "timer late 1h")
	w.open("y", "timer later 1h")
	w.awaitInputs("y", 1, "opened")
	stop()
	w.makeTimersDue(2)
	w.abandonLease("saga-script", "1 hour")
	w.abandonLease("saga-script-replies", "1 hour")
	w.poke("x")
	w.start(w.manager(fastConfig(), script(1)))
	w.awaitInputs("x", 1, "opened; timer late")
	w.awaitInputs("y", 1, "opened; timer later")
}

// appendInTx appends an event in a new transaction, which the caller must end.
func (w *scriptFixture) appendInTx(ctx context.Context, stream string, event any) (pgx.Tx, error) {
	d, err := scriptEvents.Encode(event)
	if err != nil {
		return nil, err
	}
	tx, err := w.pool.Begin(ctx)
	if err != nil {
		return nil, err
	}
	_, err = livetest.InTx(w.store, tx).Append(ctx, eventstore.To(eventstore.StreamID{Category: "script", ID: stream}, eventstore.AnyVersion, d))
	if err != nil {
		_ = tx.Rollback(ctx)
	}
	return tx, err
}

// An answer that was recorded before a timer was due is applied first, even if it is uncommitted or another open
// transaction hides it from readers.
func TestTimersWaitForOpenAppends(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	for name, answer := range map[string]func(w *scriptFixture) (pgx.Tx, error){
		"not committed": func(w *scriptFixture) (pgx.Tx, error) {
			return w.appendInTx(t.Context(), "pokes", poked{"x", []string{"cancel deadline"}})
		},
		"beyond the safe head": func(w *scriptFixture) (pgx.Tx, error) {
			tx, err := w.appendInTx(t.Context(), "other", poked{})
			w.poke("x", "cancel deadline")
			return tx, err
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := newScriptFixture(t, script(1))
			m := w.manager(fastConfig(), script(1))
			w.start(m)
			w.open("x", "timer deadline 1h")
			w.awaitInputs("x", 1, "opened")
			tx, err := answer(w)
			if err != nil {
				t.Fatal(err)
			}
			defer func() { _ = tx.Rollback(context.Background()) }()
			w.makeTimersDue(1)
			livetest.Eventually(t, "the timer waits", func() bool {
				if n := m.Totals(runtime.TimersFired)[0]; n != 0 {
					t.Fatalf("got %d fired timers, want 0; inputs: %s", n, w.inputs("x", 1))
				}
				health := fmt.Sprint(m.Health(t.Context()))
				return strings.Contains(health, "must wait") && strings.Contains(health, "has not ended")
			})
			if err := tx.Commit(t.Context()); err != nil {
				t.Fatal(err)
			}
			w.awaitInputs("x", 1, "opened; poked")
			w.awaitValue("the remaining timers", "0", "SELECT count(*)::text FROM daybook.timers")
			w.open("y", "timer soon 1ms") // timers are not delayed once the transaction has ended
			w.awaitInputs("y", 1, "opened; timer soon")
			livetest.Eventually(t, "the commit is counted", func() bool { return m.Totals(runtime.TimersFired)[0] > 0 })
			if n := m.Totals(runtime.TimersFired)[0]; n != 1 || w.inputs("x", 1) != "opened; poked" {
				t.Errorf("got %d fired timers and inputs %s, want only the timer of y to fire", n, w.inputs("x", 1))
			}
		})
	}
}

// Transactions that start to append after a timer's due time do not delay it, however many overlap.
func TestTimersFireUnderConstantLoad(t *testing.T) {
	t.Parallel()
	w := newScriptFixture(t, script(1))
	stop := w.start(w.manager(fastConfig(), script(1)))
	w.open("x", "timer late 1h")
	w.awaitInputs("x", 1, "opened")
	stop()
	w.makeTimersDue(1)
	ctx, end := context.WithCancel(t.Context())
	defer end()
	begun, load := make(chan struct{}), make(chan error, 1)
	go func() { // keeps at least one transaction open at all times
		var tx pgx.Tx
		for n := 0; ; n++ {
			next, err := w.appendInTx(context.Background(), fmt.Sprint("load-", n), poked{})
			if n == 0 {
				close(begun)
			} else {
				err = errors.Join(err, tx.Commit(context.Background()))
			}
			if tx = next; err == nil && ctx.Err() != nil {
				err = tx.Commit(context.Background())
			}
			if err != nil || ctx.Err() != nil {
				load <- err
				return
			}
		}
	}()
	<-begun
	w.start(w.manager(fastConfig(), script(1)))
	w.awaitInputs("x", 1, "opened; timer late")
	end()
	if err := <-load; err != nil {
		t.Error(err)
	}
}

// Timers that wait for events become overdue although they are claimed repeatedly. Health reports the cause.
func TestWaitingTimersBecomeOverdue(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	for name, c := range map[string]struct {
		begin func(w *scriptFixture) (end func())
		cause string
	}{
		"idle transaction": {func(w *scriptFixture) func() {
			tx, err := w.appendInTx(t.Context(), "other", poked{})
			if err != nil {
				t.Fatal(err)
			}
			return func() { _ = tx.Rollback(context.Background()) }
		}, "has not ended"},
		"no event consumer": {func(w *scriptFixture) func() {
			w.abandonLease("saga-script", "1 hour")
			w.poke("x")
			// Backdate the event so that it stays before the timer's backdated due time.
			w.exec(`ALTER TABLE daybook.events DISABLE TRIGGER refuse_change;
				UPDATE daybook.events SET recorded_at = recorded_at - interval '10 minutes'`)
			return func() { w.abandonLease("saga-script", "-1 second") }
		}, "has not processed"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := newScriptFixture(t, script(1))
			stop := w.start(w.manager(fastConfig(), script(1)))
			w.open("x", "timer deadline 1h")
			w.awaitInputs("x", 1, "opened")
			stop()
			end := c.begin(w)
			defer end()
			m := w.manager(fastConfig(), script(1))
			w.start(m)
			part := func() eventstore.Health {
				for _, part := range m.Health(t.Context()).Parts {
					if part.Component == "saga script timers" {
						return part
					}
				}
				return eventstore.Health{}
			}
			due := func(ago string) int64 { // backdates the timer, and revokes any claim on it
				return w.exec("UPDATE daybook.timers SET token = token + 1, owner = '', due_at = now() - $1::interval, visible_at = now() - $1::interval", ago)
			}
			due("0 seconds")
			livetest.Eventually(t, "Health reports the waiting timers", func() bool { return strings.Contains(part().Reason, c.cause) })
			if h := part(); !h.Ready || h.State != "running" {
				t.Errorf("got %+v after a short wait, want ready and running", h)
			}
			due("5 minutes")
			overdue := func(h eventstore.Health) bool {
				return !h.Ready && h.State == "overdue" && strings.Contains(h.Reason, c.cause) && time.Since(h.Since).Round(time.Minute) == 5*time.Minute
			}
			livetest.Eventually(t, "the timers are overdue", func() bool { return overdue(part()) })
			claims := w.queryInt("SELECT token FROM daybook.timers")
			livetest.Eventually(t, "the timer was claimed repeatedly", func() bool {
				if h := part(); !overdue(h) {
					t.Fatalf("got %+v, want the timers to stay overdue", h)
				}
				if h := m.Health(t.Context()); h.Ready {
					t.Fatalf("got %+v, want not ready", h)
				}
				return w.queryInt("SELECT token FROM daybook.timers") > claims+4
			})
			if name == "no event consumer" { // as if the timer had been cancelled
				w.exec("DELETE FROM daybook.timers")
			}
			end()
			livetest.Eventually(t, "no timer waits", func() bool { h := part(); return h.Ready && h.Reason == "" })
			w.awaitValue("the remaining timers", "0", "SELECT count(*)::text FROM daybook.timers")
		})
	}
}

// Timers that are known to be waiting are claimed rarely, and fire as soon as they can.
func TestWaitingTimersAreClaimedRarely(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newScriptFixture(t, script(1))
	cfg := fastConfig()
	cfg.Lease = 30 * time.Second
	m := w.manager(cfg, script(1))
	w.start(m)
	w.open("x", "timer deadline 1h")
	w.awaitInputs("x", 1, "opened")
	tx, err := w.appendInTx(t.Context(), "other", poked{})
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = tx.Rollback(context.Background()) }()
	w.makeTimersDue(1)
	livetest.Eventually(t, "the timer waits", func() bool { return strings.Contains(m.Health(t.Context()).Parts[2].Reason, " wait: ") })
	began, token := time.Now(), w.queryInt("SELECT token FROM daybook.timers")
	changes := 0 // a claim and a release each change the token
	livetest.Eventually(t, "the timer was claimed and released", func() bool {
		changes = w.queryInt("SELECT token FROM daybook.timers") - token
		return changes > 2 && time.Since(began) > 2*runtime.GateTimeoutWaiting
	})
	if most := 2 * (int(time.Since(began)/runtime.GateTimeoutWaiting) + 2); changes > most {
		t.Errorf("got %d claims and releases in %v, want at most %d", changes, time.Since(began), most)
	}
	if err := tx.Rollback(t.Context()); err != nil {
		t.Fatal(err)
	}
	w.awaitInputs("x", 1, "opened; timer deadline")
}

// Waiting timers are released without counting an attempt, and cause few reads.
func TestWaitingTimersKeepTheirAttempts(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newScriptFixture(t, script(1))
	stop := w.start(w.manager(fastConfig(), script(1)))
	for _, key := range strings.Split("abcdefghij", "") {
		w.open(key, "timer late 1h")
		w.awaitInputs(key, 1, "opened")
	}
	stop()
	w.poke("a")
	w.makeTimersDue(10)
	if got := w.inputs("a", 1); got != "opened" {
		t.Fatalf("got inputs %q, want only the start event", got)
	}
	w.abandonLease("saga-script", "1 hour")
	source := &countingSource{Source: w.store.Log()}
	m, err := newTestManager(w.pool, source, w.sender, fastConfig(), script(1))
	if err != nil {
		t.Fatal(err)
	}
	began := time.Now()
	w.start(m)
	livetest.Eventually(t, "the log was polled for a second", func() bool { return source.n.Load() > 3 && time.Since(began) > time.Second })
	most := int64(runtime.TimerWorkers) * int64(time.Since(began)/(runtime.GateMinBackoff/2))
	if n := source.n.Load(); n > most {
		t.Errorf("too many reads: %d in %v", n, time.Since(began))
	}
	if n := w.queryInt("SELECT count(*) FROM daybook.timers WHERE attempts = 0"); n != 10 || m.Totals(runtime.TimersFired)[0] != 0 {
		t.Errorf("got %d untouched and %d fired timers, want 10 and 0", n, m.Totals(runtime.TimersFired)[0])
	}
	w.abandonLease("saga-script", "-1 second")
	w.awaitInputs("a", 1, "opened; poked; timer late")
	w.awaitInputs("j", 1, "opened; timer late")
}
