package consumer

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/internal/worker/parking"
)

// itemStates returns the states of a redrive's items in order.
func (w *world) itemStates(id uuid.UUID) []string {
	w.t.Helper()
	return livetest.QueryColumn[string](w.t, w.pool, "SELECT state FROM daybook.redrive_items WHERE redrive = $1 ORDER BY item", id)
}

// parkedWorld starts a worker that treats every failure as permanent, and parks n keys: k00 with the payload v00, and
// so on.
func parkedWorld(t *testing.T, n int, cfg Config) (w *world, bad *valueSet, stop func()) {
	t.Helper()
	w, bad = newWorld(t), newValueSet()
	var at eventstore.Position
	for i := range n {
		bad.values[fmt.Sprintf("v%02d", i)] = true
		at = w.append(fmt.Sprintf("k%02d", i), fmt.Sprintf("v%02d", i))
	}
	w.failOn(bad)
	cfg.Classify = permanent
	stop = w.run(w.worker(cfg))
	w.waitForCheckpoint(at)
	return w, bad, stop
}

// A failed canary item stops a redrive that has no failure limit.
func TestFailedCanaryStopsRedrive(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w, bad, _ := parkedWorld(t, 6, Config{})
	bad.remove("v00", "v02", "v03", "v04", "v05")
	id := w.startRedrive(0, 2, 0, "true")
	w.eventually("the redrive stops", func() bool { return w.redriveState(id) == "stopped" })
	if diff := cmp.Diff([]string{"succeeded", "failed", "waiting", "waiting", "waiting", "waiting"}, w.itemStates(id)); diff != "" {
		t.Error(diff)
	}
	bad.remove("v01")
	id = w.startRedrive(0, 2, 0, "true")
	w.eventually("the second redrive is done", func() bool { return w.redriveState(id) == "done" })
	if diff := cmp.Diff([]string{"v00", "v01", "v02", "v03", "v04", "v05"}, w.appliedValues()); diff != "" {
		t.Error(diff)
	}
	if n := queryValue[int](w, "SELECT succeeded FROM daybook.redrives WHERE redrive = $1", id); n != 5 {
		t.Errorf("got %d succeeded items, want 5", n)
	}
}

// While a canary item is being retried, the other items wait. If it fails, none of them has been tried.
func TestCanaryItemsRunOneAtATime(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w, bad, clock := newWorld(t), newValueSet("v0", "v1", "v2", "v3"), newManualClock()
	w.failOn(bad)
	for i := range 4 {
		w.append(fmt.Sprint("k", i), fmt.Sprint("v", i))
	}
	w.run(w.worker(Config{Clock: clock.Now, Attempts: 2}))
	parked := func(n int) func() bool {
		return func() bool {
			return queryValue[int](w, "SELECT count(*)::int FROM daybook.letters WHERE state = 'parked' AND attempts >= 2") == n
		}
	}
	w.eventually("all keys are retrying", func() bool {
		return queryValue[int](w, "SELECT count(*)::int FROM daybook.parked WHERE state = 'retrying'") == 4
	})
	clock.advance(time.Minute)
	w.eventually("all keys are parked", parked(4))
	bad.remove("v0")
	id := w.startRedrive(0, 3, 1, "true")
	w.waitForKeyState("k1", "retrying")
	<-time.After(2*parking.PollInterval + 4*clockPoll)
	if diff := cmp.Diff([]string{"succeeded", "running", "waiting", "waiting"}, w.itemStates(id)); diff != "" {
		t.Error(diff)
	}
	clock.advance(time.Minute)
	w.eventually("the redrive stops", func() bool { return w.redriveState(id) == "stopped" })
	if diff := cmp.Diff([]string{"succeeded", "failed", "waiting", "waiting"}, w.itemStates(id)); diff != "" {
		t.Error(diff)
	}
}

func TestFailureLimitStopsRedrive(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w, bad, _ := parkedWorld(t, 6, Config{})
	bad.remove("v00", "v02", "v04")
	id := w.startRedrive(0, 0, 2, "true")
	w.eventually("the redrive stops", func() bool { return w.redriveState(id) == "stopped" })
	if diff := cmp.Diff([]string{"succeeded", "failed", "succeeded", "failed", "waiting", "waiting"}, w.itemStates(id)); diff != "" {
		t.Error(diff)
	}
}

// A redrive skips dead letters that are closed, and ends even if it skips all of them.
func TestRedriveSkipsClosedDeadLetters(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w, bad, _ := parkedWorld(t, 2, Config{})
	bad.remove("v00", "v01")
	first := w.startRedrive(0, 0, 1, "true")
	second := w.startRedrive(0, 0, 1, "true")
	w.eventually("both redrives are done", func() bool { return w.redriveState(first) == "done" && w.redriveState(second) == "done" })
	if diff := cmp.Diff([]string{"succeeded", "succeeded"}, w.itemStates(first)); diff != "" {
		t.Error(diff)
	}
	if diff := cmp.Diff([]string{"skipped", "skipped"}, w.itemStates(second)); diff != "" {
		t.Error(diff)
	}
}

// The rate of a redrive is measured by the owner's clock.
func TestRedriveRespectsRate(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	clock := newManualClock()
	w, bad, _ := parkedWorld(t, 3, Config{Clock: clock.Now})
	bad.remove("v00", "v01", "v02")
	clock.advance(time.Hour) // past the redrive's creation time, which comes from the database's clock
	id := w.startRedrive(0.5, 0, 1, "true")
	for n := 1; n <= 3; n++ {
		w.eventually(fmt.Sprint(n, " items succeed"), func() bool {
			return queryValue[int](w, "SELECT succeeded FROM daybook.redrives WHERE redrive = $1", id) >= n
		})
		clock.advance(1900 * time.Millisecond)
		<-time.After(2*parking.PollInterval + 4*clockPoll)
		if got := queryValue[int](w, "SELECT succeeded FROM daybook.redrives WHERE redrive = $1", id); got != n {
			t.Errorf("got %d succeeded items just before the next is due, want %d", got, n)
		}
		clock.advance(100 * time.Millisecond)
	}
	w.eventually("the redrive is done", func() bool { return w.redriveState(id) == "done" })
}

// A redrive item ends with the last retry of its dead letter, even if another owner takes over between the retries.
func TestRedriveItemSurvivesTakeover(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w, bad, clock := newWorld(t), newValueSet("v"), newManualClock()
	w.failOn(bad)
	w.append("k", "v")
	stop := w.run(w.worker(Config{Clock: clock.Now, Attempts: 2}))
	w.waitForKeyState("k", "retrying")
	clock.advance(time.Minute)
	w.waitForKeyState("k", "parked")
	id := w.startRedrive(0, 0, 1, "true")
	w.waitForKeyState("k", "retrying") // the first attempt of a new round has failed
	if diff := cmp.Diff([]string{"running"}, w.itemStates(id)); diff != "" {
		t.Error(diff)
	}
	stop()
	w.run(w.worker(Config{Clock: clock.Now, Attempts: 2}))
	bad.remove("v")
	clock.advance(time.Minute)
	w.waitForKeyState("k", "")
	w.eventually("the redrive is done", func() bool { return w.redriveState(id) == "done" })
	if diff := cmp.Diff([]string{"succeeded"}, w.itemStates(id)); diff != "" {
		t.Error(diff)
	}
	if got := w.deadLetter("k"); got.State != "applied" || got.Attempts != 3 {
		t.Errorf("got dead letter %+v, want it applied after three failures", got)
	}
}

// An owner that has nothing to commit still notices that an operator has discarded a dead letter.
func TestIdleOwnerNoticesDiscard(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w, _, _ := parkedWorld(t, 1, Config{})
	at := w.append("k00", "behind")
	w.waitForCheckpoint(at)
	err := pgx.BeginFunc(t.Context(), w.pool, func(tx pgx.Tx) error {
		for _, sql := range []string{
			`UPDATE daybook.segments SET parked_rev = parked_rev + 1 WHERE consumer = 'tested'`,
			`UPDATE daybook.letters SET state = 'discarded', closed_at = clock_timestamp(), closed_by = 'test', reason = 'wrong'`,
			`UPDATE daybook.parked SET state = 'draining', first_position = first_position + 1`,
		} {
			if _, err := tx.Exec(t.Context(), sql); err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	w.waitForKeyState("k00", "")
	if diff := cmp.Diff([]string{"behind"}, w.appliedValues()); diff != "" {
		t.Error(diff)
	}
}

// A key drains page by page until an event fails. It continues after that event is redriven.
func TestDrainStopsAtTheNextFailure(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	for name, source := range map[string]func(w *world) Source{
		"by key":  func(w *world) Source { return w.store.Log() },
		"by page": func(w *world) Source { return plainSource{w.store.Log()} },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w, bad := newWorld(t), newValueSet("v0", "v7")
			w.failOn(bad)
			var want []string
			var at eventstore.Position
			for i := range 12 {
				at = w.append("k", fmt.Sprint("v", i))
				w.append("other", fmt.Sprint("w", i))
				want = append(want, fmt.Sprint("v", i))
			}
			w.run(w.workerFor(source(w), Config{Classify: permanent, BatchSize: 5}))
			w.waitForCheckpoint(at)
			bad.remove("v0")
			w.startRedrive(0, 0, 1, "true")
			w.eventually("the key is parked at v7", func() bool { return w.keyState("k") == "parked" && bad.lookups("v7") == 1 })
			if n := queryValue[int](w, "SELECT queued::int FROM daybook.parked"); n != 4 {
				t.Errorf("got %d events queued behind v7, want 4", n)
			}
			bad.remove("v7")
			w.startRedrive(0, 0, 1, "true")
			w.waitForKeyState("k", "")
			got := slices.DeleteFunc(w.appliedValues(), func(v string) bool { return v[0] == 'w' })
			if diff := cmp.Diff(want, got); diff != "" {
				t.Error(diff)
			}
		})
	}
}

// plainSource hides the [KeyReader] of a log.
type plainSource struct{ Source }

// The redrive is created during the retry that releases the only blocked key.
func TestRedriveEndsAfterLastKeyIsReleased(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w, created := newWorld(t), make(chan uuid.UUID, 1)
	w.handle = func(ctx context.Context, _ pgx.Tx, _ eventstore.RecordedEvent) error {
		if Attempt(ctx) == 1 {
			return errBad
		}
		created <- w.startRedrive(0, 0, 1, "true")
		return nil
	}
	w.append("a", "v")
	w.run(w.worker(Config{RetryBase: time.Millisecond}))
	id := <-created
	w.eventually("the redrive is done", func() bool { return w.redriveState(id) == "done" })
}
