package consumer

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/internal/worker/lease"
)

// In a transaction with savepoints, an event that meets an outage is rolled back. Otherwise its partial effects would
// commit with the earlier events, and be repeated later.
func TestOutageRollsBackEventSavepoint(t *testing.T) {
	t.Parallel()
	w, down := newWorld(t), errors.New("the bank is unavailable")
	var outage atomic.Bool
	outage.Store(true)
	w.handle = func(_ context.Context, _ pgx.Tx, e eventstore.RecordedEvent) error {
		switch {
		case string(e.Data) == "bad":
			return errBad
		case string(e.Data) == "calls" && outage.Load():
			return down // after its row is written
		}
		return nil
	}
	w.append("a", "good")
	w.append("b", "bad") // switches the worker to savepoints
	at := w.append("c", "calls")
	worker := w.worker(Config{Classify: func(err error) eventstore.FailureKind {
		if errors.Is(err, down) {
			return eventstore.Environment
		}
		return eventstore.Permanent
	}})
	w.run(worker)
	w.waitForKeyState("b", "parked")
	w.eventually("the worker waits", func() bool { return worker.Status().State == lease.Waiting })
	if diff := cmp.Diff([]string{"good"}, w.appliedValues()); diff != "" {
		t.Errorf("applied values during the outage (-want +got):\n%s", diff)
	}
	outage.Store(false)
	w.waitForCheckpoint(at)
	if diff := cmp.Diff([]string{"good", "calls"}, w.appliedValues()); diff != "" {
		t.Error(diff)
	}
}

// nilUnsafeError is an error whose Error method panics on a nil pointer.
type nilUnsafeError struct{ text string }

func (s *nilUnsafeError) Error() string { return s.text }

// An error becomes a dead letter even if PostgreSQL cannot store its text unchanged, or its Error method panics.
func TestUnstorableErrorsBecomeDeadLetters(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	var none *nilUnsafeError
	texts := map[string]error{
		"zero": errors.New("a\x00b"), "no utf8": errors.New("a\xffb"), "long": errors.New(strings.Repeat("x", 10<<20)), "nil": none,
		"wrapped": fmt.Errorf("call: %w", none),
	}
	w.handle = func(_ context.Context, _ pgx.Tx, e eventstore.RecordedEvent) error { return texts[string(e.Data)] }
	var at eventstore.Position
	for name := range texts {
		at = w.append(strings.ReplaceAll(name, " ", ""), name)
	}
	w.run(w.worker(Config{Classify: permanent}))
	w.waitForCheckpoint(at)
	if n := queryValue[int](w, "SELECT count(*)::int FROM daybook.letters WHERE state = 'parked'"); n != len(texts) {
		t.Errorf("got %d dead letters, want %d", n, len(texts))
	}
}

// The reason for a stop is stored even if its text is too long or not valid for PostgreSQL.
func TestUnstorableStopReasonIsRecorded(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	w.append("a", "bad")
	for name, err := range map[string]error{"zero": errors.New("a\x00b"), "no utf8": errors.New("a\xffb"), "long": errors.New(strings.Repeat("x", 10<<20))} {
		w.handle = func(context.Context, pgx.Tx, eventstore.RecordedEvent) error { return err }
		w.exec("UPDATE daybook.consumers SET state = 'running', reason = ''")
		stop := w.run(w.worker(Config{OnFailure: StopConsumer, Attempts: 1}))
		w.eventually(name+": the consumer stops", func() bool {
			return queryValue[string](w, "SELECT state FROM daybook.consumers WHERE consumer = $1", testConsumer) == "stopped"
		})
		stop()
		if n := queryValue[int](w, "SELECT length(reason) FROM daybook.consumers WHERE consumer = $1", testConsumer); n == 0 || n > 10_000 {
			t.Errorf("%s: got a reason of %d characters, want 1 to 10,000", name, n)
		}
	}
}

// A redrive with an extreme rate starts, and does not hold up new events.
func TestExtremeRedriveRates(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	rates := []float64{1e-308, 1e-300, 1e-12, 1e10, 1e300}
	w, bad, _ := parkedWorld(t, 2*len(rates), Config{Classify: permanent})
	for i := range 2 * len(rates) {
		bad.remove(fmt.Sprintf("v%02d", i))
	}
	for i, rate := range rates {
		two := fmt.Sprintf("sequence IN ('s-k%02d', 's-k%02d')", 2*i, 2*i+1)
		w.startRedrive(rate, 0, 1, two)
		w.eventually(fmt.Sprint(rate, ": the first dead letter is applied"), func() bool {
			return queryValue[int](w, "SELECT count(*)::int FROM daybook.letters WHERE state = 'applied' AND "+two) > 0
		})
		w.waitForCheckpoint(w.append("z", fmt.Sprint("more", i)))
	}
}

// Event a2 fails in a batch, and is then skipped because a1 fails in the repeated run. When the key drains, a2 must run
// again instead of becoming a dead letter.
func TestSkippedEventForgetsEarlierFailure(t *testing.T) {
	t.Parallel()
	w, clock := newWorld(t), newManualClock()
	var first, second atomic.Int32
	w.handle = func(_ context.Context, _ pgx.Tx, e eventstore.RecordedEvent) error {
		switch string(e.Data) {
		case "a1":
			if first.Add(1) == 2 {
				return context.DeadlineExceeded
			}
		case "a2":
			if second.Add(1) == 1 {
				return errBad
			}
		}
		return nil
	}
	at := w.append("a", "a1", "a2")
	w.run(w.worker(Config{Clock: clock.Now, Classify: func(err error) eventstore.FailureKind {
		if errors.Is(err, errBad) {
			return eventstore.Permanent
		}
		return eventstore.Transient
	}}))
	w.waitForCheckpoint(at)
	w.waitForKeyState("a", "retrying")
	clock.advance(time.Minute)
	w.waitForKeyState("a", "")
	if diff := cmp.Diff([]string{"a1", "a2"}, w.appliedValues()); diff != "" {
		t.Error(diff)
	}
}

// If the clock was a year ahead when an event failed and is then corrected, the retry does not wait for a year.
func TestRetryAfterClockIsSetBack(t *testing.T) {
	t.Parallel()
	w, bad, clock := newWorld(t), newValueSet("v"), newManualClock()
	w.failOn(bad)
	clock.advance(365 * 24 * time.Hour)
	at := w.append("a", "v")
	w.run(w.worker(Config{Clock: clock.Now}))
	w.waitForCheckpoint(at)
	bad.remove("v")
	clock.advance(-365 * 24 * time.Hour)
	w.eventually("the key is released", func() bool {
		clock.advance(time.Minute)
		return w.keyState("a") == ""
	})
}
