package projection

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/ops/letteradmin"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/outbox/deadletter"
)

var errBad = errors.New("bad")

// withFastRetries returns c with very short retry delays.
func withFastRetries(c Config) Config {
	c.RetryBase, c.RetryCap = time.Millisecond, 5*time.Millisecond
	return c
}

// openDeadLetters returns the open dead letters of a projection, sorted by position.
func (w *fixture) openDeadLetters(name string) []deadletter.Letter {
	w.t.Helper()
	deadLetters, err := letteradmin.New(w.pool, deadletter.Config{})
	if err != nil {
		w.t.Fatal(err)
	}
	page, err := deadLetters.List(context.Background(), deadletter.Filter{Consumer: name, State: deadletter.Open, Limit: 1000})
	if err != nil {
		w.t.Fatal(err)
	}
	slices.SortFunc(page.Letters, func(a, b deadletter.Letter) int { return a.Position.Compare(b.Position) })
	return page.Letters
}

// awaitParked waits until exactly n keys are blocked and all of them are parked. It returns the open dead letters.
func (w *fixture) awaitParked(name string, n int) []deadletter.Letter {
	w.t.Helper()
	livetest.Eventually(w.t, fmt.Sprint(n, " keys are parked"), func() bool {
		return queryValue[bool](w, `SELECT count(*) = $2 AND bool_and(state = 'parked') IS NOT FALSE FROM daybook.parked WHERE consumer = $1`, name, n)
	})
	return w.openDeadLetters(name)
}

// redrive redrives all parked dead letters of a projection and waits for the plan to finish.
func (w *fixture) redrive(name string) deadletter.Plan {
	w.t.Helper()
	deadLetters, err := letteradmin.New(w.pool, deadletter.Config{})
	if err != nil {
		w.t.Fatal(err)
	}
	plan, err := deadLetters.Redrive(context.Background(), deadletter.Matching(deadletter.Filter{Consumer: name}), deadletter.Options{Actor: "test", MaxFailures: -1})
	if err != nil {
		w.t.Fatal(err)
	}
	livetest.Eventually(w.t, "the plan ends", func() bool {
		if plan, err = deadLetters.Plan(context.Background(), plan.ID); err != nil {
			w.t.Fatal(err)
		}
		return !plan.Running()
	})
	return plan
}

// An event that always fails does not delay other partition keys.
func TestFailingEventBlocksOnlyItsKey(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	p := loggingProjection("among_many", func(_ context.Context, _ pgx.Tx, e Event[added]) error {
		if e.Payload.N < 0 {
			return errBad
		}
		return nil
	})
	w := newFixture(t, p)
	var last eventstore.Token
	bad := w.append("bad", added{-1}, added{1000})
	for n := range int64(100) {
		last = w.append(fmt.Sprint("good", n), added{n})
	}
	r := w.runner(withFastRetries(Config{Attempts: 3}), p)
	w.start(r)
	w.wait(last, p) // while the failing key is being retried
	if n := len(loggedValues(w, p.Name)); n != 100 {
		t.Errorf("got %d applied events, want 100", n)
	}
	letters := w.awaitParked(p.Name, 1)
	if len(letters) != 1 || letters[0].Attempts != 3 || letters[0].Sequence != "test-bad" || letters[0].StreamVersion != 1 || letters[0].Kind != "transient" {
		t.Errorf("got dead letters %+v, want one for test-bad with 3 attempts", letters)
	}
	e := mustBe[*ParkedError](t, w.waiter().WaitFor(t.Context(), bad, p))
	if e.Letter != letters[0].ID || e.State != SequenceParked || e.Sequence != "test-bad" {
		t.Errorf("got %+v, want the parked key and its dead letter", e)
	}

	// A degraded runner is ready, because restarting the process would not help.
	h := r.Health(t.Context())
	if !h.Ready || h.State != "degraded" || !h.Parts[0].Ready || h.Parts[0].State != "degraded" || !strings.Contains(h.Reason, "1 parked") {
		t.Errorf("got health %+v, want ready and degraded", h)
	}
	lag := w.progressOf(p)
	if b, s := lag.Blocked(), lag.Slowest(); b.Parked != 1 || b.Retrying+b.Draining != 0 || time.Since(b.Since) > waitTimeout || s.Newest != s.Checkpoint {
		t.Errorf("got lag %+v, want only one parked key", lag)
	}
}

// An event gets exactly the configured number of attempts, and leaves no open dead letter if one of them succeeds. A
// context error from the handler is an ordinary failure.
func TestAttemptsAreCounted(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	type counted struct {
		name   string
		fails  int // -1: always
		err    error
		want   int
		p      Projection
		called atomic.Int64
	}
	cases := []*counted{
		{name: "fails_twice", fails: 2, err: errBad, want: 3},
		{name: "fails_always", fails: -1, err: errBad, want: 4},
		{name: "times_out", fails: 2, err: fmt.Errorf("call: %w", context.DeadlineExceeded), want: 3},
		{name: "is_cancelled", fails: 2, err: fmt.Errorf("call: %w", context.Canceled), want: 3},
		{name: "always_late", fails: -1, err: context.DeadlineExceeded, want: 4},
		{name: "never_fails", want: 1},
	}
	var all []Definition
	for _, c := range cases {
		c.p = loggingProjection(c.name, func(ctx context.Context, _ pgx.Tx, e Event[added]) error {
			if e.Payload.N != 7 {
				return nil
			}
			n := c.called.Add(1)
			if int64(Attempt(ctx)) != n {
				t.Errorf("%s: call %d is attempt %d", c.name, n, Attempt(ctx))
			}
			if c.fails < 0 || int(n) <= c.fails {
				return c.err
			}
			return nil
		})
		all = append(all, c.p)
	}
	w := newFixture(t, all...)
	w.append("s", added{7}, added{8})
	others := w.append("t", added{9})
	r := w.runner(withFastRetries(Config{Attempts: 4}), all...)
	w.start(r)
	for _, c := range cases {
		w.wait(others, c.p)
		if c.fails < 0 {
			if letters := w.awaitParked(c.name, 1); len(letters) != 1 || letters[0].Attempts != 4 {
				t.Errorf("%s: got dead letters %+v, want one with 4 attempts", c.name, letters)
			}
		} else {
			livetest.Eventually(t, c.name+" succeeds", func() bool { return len(loggedValues(w, c.name)) == 3 })
			w.awaitParked(c.name, 0)
			if n := queryValue[int](w, "SELECT count(*)::int FROM daybook.letters WHERE consumer = $1 AND state <> 'applied'", c.name); n != 0 {
				t.Errorf("%s: got %d open dead letters, want none", c.name, n)
			}
		}
		if n := c.called.Load(); n != int64(c.want) {
			t.Errorf("%s: %d calls, want %d", c.name, n, c.want)
		}
	}
	for _, part := range r.Health(t.Context()).Parts {
		if part.State == "stopped" || part.State == "waiting" {
			t.Errorf("got health %+v, want neither stopped nor waiting", part)
		}
	}
}

// Later events of a blocked key wait, including those appended meanwhile. They are applied in order after the failed
// event.
func TestBlockedKeyQueuesLaterEvents(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	var fixed atomic.Bool
	p := loggingProjection("in_order", func(_ context.Context, _ pgx.Tx, e Event[added]) error {
		if e.Payload.N == 2 && !fixed.Load() {
			return errBad
		}
		return nil
	})
	w := newFixture(t, p)
	w.append("a", added{1})
	w.append("a", added{2}, added{3})
	w.append("b", added{10})
	w.start(w.runner(withFastRetries(Config{Attempts: 2, BatchSize: 2}), p))
	w.awaitParked(p.Name, 1)
	w.append("a", added{4})
	w.wait(w.append("b", added{11}), p)
	if diff := cmp.Diff([]int64{1, 10, 11}, loggedValues(w, p.Name)); diff != "" {
		t.Error(diff)
	}
	if n := queryValue[int](w, "SELECT queued::int FROM daybook.parked"); n != 2 {
		t.Errorf("got %d queued events, want 2", n)
	}
	fixed.Store(true)
	token := w.append("a", added{5})
	w.redrive(p.Name)
	livetest.Eventually(t, "the key resumes", func() bool { return w.waiter().WaitFor(t.Context(), token, p) == nil })
	if diff := cmp.Diff([]int64{1, 10, 11, 2, 3, 4, 5}, loggedValues(w, p.Name)); diff != "" {
		t.Error(diff)
	}
	w.wait(w.append("a", added{6}), p)
	w.awaitParked(p.Name, 0)
}

// A dependency of all events is down for 30 minutes of simulated time. No event uses up an attempt, and all are applied
// afterwards.
func TestOutageUsesNoAttempts(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	errUnavailable := errors.New("away")
	var now atomic.Int64
	start := time.Date(2031, 1, 1, 0, 0, 0, 0, time.UTC)
	var probes atomic.Int64
	p := loggingProjection("waiting_for_it", func(context.Context, pgx.Tx, Event[added]) error {
		if time.Duration(now.Load()) < 30*time.Minute {
			probes.Add(1)
			now.Add(int64(7 * time.Minute)) // advance the simulated clock faster than the real backoff
			return fmt.Errorf("look up: %w", errUnavailable)
		}
		return nil
	})
	w := newFixture(t, p)
	var token eventstore.Token
	for n := range int64(100) {
		token = w.append(fmt.Sprint("s", n%20), added{n})
	}
	r := w.runner(Config{
		Clock:    func() time.Time { return start.Add(time.Duration(now.Load())) },
		Attempts: 2, Classify: func(err error) eventstore.FailureKind {
			if errors.Is(err, errUnavailable) {
				return eventstore.Environment
			}
			return eventstore.Permanent
		},
	}, p)
	w.start(r)
	livetest.Eventually(t, "Health reports the outage", func() bool {
		h := r.Health(t.Context())
		return len(loggedValues(w, p.Name)) > 0 || !h.Ready && h.State == "waiting" && strings.Contains(h.Reason, "away")
	})
	w.wait(token, p)
	if n := len(loggedValues(w, p.Name)); n != 100 {
		t.Errorf("got %d applied events, want 100", n)
	}
	if n := queryValue[int](w, "SELECT count(*)::int FROM daybook.letters"); n != 0 || probes.Load() != 5 {
		t.Errorf("got %d dead letters after %d probes, want none after 5", n, probes.Load())
	}
}

// The checkpoint does not advance while a dead letter cannot be written.
func TestUnwritableDeadLetterHoldsCheckpoint(t *testing.T) {
	t.Parallel()
	p := loggingProjection("unwritten", func(_ context.Context, _ pgx.Tx, e Event[added]) error {
		if e.Payload.N < 0 {
			return errBad
		}
		return nil
	})
	w := newFixture(t, p)
	w.exec(`CREATE FUNCTION refuse() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE EXCEPTION 'no room for letters'; END $$`)
	w.exec(`CREATE TRIGGER refuse BEFORE INSERT ON daybook.letters FOR EACH ROW EXECUTE FUNCTION refuse()`)
	w.append("a", added{-1})
	token := w.append("b", added{1})
	r := w.runner(withFastRetries(Config{Attempts: 1}), p)
	w.start(r)
	livetest.Eventually(t, "Health reports the error", func() bool {
		h := r.Health(t.Context())
		return !h.Ready && strings.Contains(h.Reason, "no room for letters")
	})
	if floor := queryValue[int64](w, "SELECT floor FROM daybook.segments WHERE consumer = 'unwritten'"); floor != 0 {
		t.Errorf("the checkpoint is at %d, want 0", floor)
	}
	w.exec("DROP TRIGGER refuse ON daybook.letters")
	w.wait(token, p)
	w.awaitParked(p.Name, 1)
}

// A handler that fails for every event stops the projection at MaxParked, instead of blocking every key.
func TestMaxParkedStopsProjection(t *testing.T) {
	t.Parallel()
	p := loggingProjection("broken", func(_ context.Context, _ pgx.Tx, e Event[added]) error {
		if e.Payload.N > 0 {
			return errBad
		}
		return nil
	})
	w := newFixture(t, p)
	var tokens []eventstore.Token
	for n := range int64(10) {
		tokens = append(tokens, w.append(fmt.Sprint("s", n), added{n}))
	}
	var lines livetest.LogBuffer
	r := w.runner(withFastRetries(Config{Attempts: 1, MaxParked: 4, Logger: lines.Logger()}), p)
	stop := w.start(r)
	reason := awaitStopped(t, r, 0)
	for _, part := range []string{"has 4 blocked partition keys", "MaxParked", "bad", `"test-s5" version 1`} {
		if !strings.Contains(reason, part) {
			t.Errorf("the reason %q lacks %q", reason, part)
		}
	}
	if letters := w.openDeadLetters(p.Name); len(letters) != 4 {
		t.Errorf("got %d dead letters, want 4", len(letters))
	}
	w.wait(tokens[0], p)
	mustBe[*StoppedError](t, w.waiter().WaitFor(t.Context(), tokens[9], p))
	mustBe[*ParkedError](t, w.waiter().WaitFor(t.Context(), tokens[2], p))
	stop()
	if !strings.Contains(lines.String(), "level=ERROR") {
		t.Errorf("no error was logged:\n%s", lines.String())
	}
}
