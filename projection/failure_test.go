package projection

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
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// awaitStopped waits until the projection with the index part has stopped, and returns the reason.
func awaitStopped(t *testing.T, r *Runner, part int) string {
	t.Helper()
	livetest.Eventually(t, "the projection stops", func() bool { return r.Health(t.Context()).Parts[part].State == "stopped" })
	h := r.Health(t.Context())
	if h.Ready || h.Parts[part].Ready {
		t.Errorf("got health %+v, want not ready", h)
	}
	return h.Parts[part].Reason
}

// The events before the failing one are applied once, and the checkpoint stays just before it. Other projections
// continue, and a runner with fixed code resumes from the checkpoint.
func TestStopsJustBeforeTheFailingEvent(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	var broken atomic.Bool
	broken.Store(true)
	var tries atomic.Int64
	p := loggingProjection("failing", func(_ context.Context, _ pgx.Tx, e Event[added]) error {
		if e.Payload.N == 5 && broken.Load() {
			tries.Add(1)
			return errors.New("five is bad")
		}
		return nil
	})
	v := counts("going_on")
	w := newFixture(t, p, v)
	var tokens []eventstore.Token
	for n := int64(1); n <= 10; n++ {
		tokens = append(tokens, w.append("s", added{n}))
	}
	var lines livetest.LogBuffer
	r := w.runner(Config{OnFailure: Stop, Attempts: 3, Logger: lines.Logger()}, p, v)
	stop := w.start(r)
	reason := awaitStopped(t, r, 0)
	for _, part := range []string{"failing", "version 1", "test.added", `"test-s" version 5`, "five is bad", "3 times",
		"position " + tokens[4].Marks()[0].Position.String()} {
		if !strings.Contains(reason, part) {
			t.Errorf("reason %q lacks %q", reason, part)
		}
	}
	if n := tries.Load(); n != 3 { // once in its batch, then twice alone
		t.Errorf("the event was tried %d times, want 3", n)
	}
	if diff := cmp.Diff([]int64{1, 2, 3, 4}, loggedValues(w, "failing")); diff != "" {
		t.Error(diff)
	}
	floor := queryValue[int64](w, "SELECT floor FROM daybook.segments WHERE consumer = 'failing'")
	if want := tokens[3].Marks()[0].Position.Ordinal(); floor != want {
		t.Errorf("checkpoint is %d, want %d", floor, want)
	}
	w.wait(tokens[9], v)

	e := mustBe[*StoppedError](t, w.waitBriefly(tokens[9], v, p))
	if e.Projection != "failing" || e.State != "stopped" || !strings.Contains(e.Reason, "five is bad") {
		t.Errorf("got %v, want an error with the handler's reason", e)
	}
	w.wait(tokens[3], p) // tokens before the failed event can still be waited for
	stop()
	if n := strings.Count(lines.String(), "consumer stopped"); n != 1 || !strings.Contains(lines.String(), "level=ERROR") {
		t.Errorf("got %d log lines about the stop, want one error:\n%s", n, lines.String())
	}

	broken.Store(false)
	r = w.runner(Config{}, p, v)
	w.start(r)
	livetest.Eventually(t, "the projection resumes", func() bool { return NewWaiter(w.pool, WaiterConfig{}).WaitFor(t.Context(), tokens[9], p) == nil })
	if diff := cmp.Diff([]int64{1, 2, 3, 4, 5, 6, 7, 8, 9, 10}, loggedValues(w, "failing")); diff != "" {
		t.Error(diff)
	}
	livetest.Eventually(t, "both projections are ready", func() bool { return r.Health(t.Context()).Ready })
}

// A handler that fails temporarily is retried, and no event is applied twice.
func TestFailedHandlerIsRetried(t *testing.T) {
	t.Parallel()
	var n atomic.Int64
	p := loggingProjection("retried", func(_ context.Context, _ pgx.Tx, e Event[added]) error {
		if e.Payload.N == 2 && n.Add(1) <= 3 {
			return fmt.Errorf("not yet")
		}
		return nil
	})
	w := newFixture(t, p)
	token := w.append("s", added{1}, added{2}, added{3})
	w.start(w.runner(Config{OnFailure: Stop}, p))
	w.wait(token, p)
	if diff := cmp.Diff([]int64{1, 2, 3}, loggedValues(w, "retried")); diff != "" {
		t.Error(diff)
	}
}

// Only the runner's own context signals a shutdown. A context error from a handler is an ordinary failure.
func TestContextErrorsOfHandlersAreFailures(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	causes := []error{context.Canceled, context.DeadlineExceeded}
	var all []Definition
	for i, cause := range causes {
		all = append(all, loggingProjection(fmt.Sprint("ctx_", i), func(context.Context, pgx.Tx, Event[added]) error { return fmt.Errorf("call: %w", cause) }))
	}
	w := newFixture(t, all...)
	w.append("s", added{1})
	r := w.runner(Config{OnFailure: Stop, Attempts: 2}, all...)
	w.start(r)
	for i, cause := range causes {
		if reason := awaitStopped(t, r, i); !strings.Contains(reason, cause.Error()) || !strings.Contains(reason, "2 times") {
			t.Errorf("got reason %q, want the context error and two attempts", reason)
		}
	}
}

// A handler may use savepoints, but must not end its transaction or ignore a failed statement.
func TestHandlerTransactionMisuseStopsProjection(t *testing.T) {
	t.Parallel()
	cases := map[string]struct {
		handler func(ctx context.Context, tx pgx.Tx, e Event[added]) error
		reason  string // empty if the handler succeeds
	}{
		"commit":   {func(ctx context.Context, tx pgx.Tx, _ Event[added]) error { return tx.Commit(ctx) }, "return nil to commit"},
		"rollback": {func(ctx context.Context, tx pgx.Tx, _ Event[added]) error { return tx.Rollback(ctx) }, "return nil to commit"},
		"by_hand": {func(ctx context.Context, tx pgx.Tx, _ Event[added]) error {
			_, err := tx.Exec(ctx, "rollback")
			return err
		}, "ended the transaction by itself"},
		"swallowed": {func(ctx context.Context, tx pgx.Tx, _ Event[added]) error {
			_, _ = tx.Exec(ctx, "SELECT 1/0")
			return nil
		}, "a statement had failed"},
		"panic": {func(context.Context, pgx.Tx, Event[added]) error { panic(errors.New("out of cheese")) }, "panicked: out of cheese"},
		"savepoint": {func(ctx context.Context, tx pgx.Tx, _ Event[added]) error {
			sp, err := tx.Begin(ctx)
			if err != nil {
				return err
			}
			if _, err := sp.Exec(ctx, "SELECT 1/0"); err == nil {
				return errors.New("division by zero worked")
			}
			return sp.Rollback(ctx)
		}, ""},
		"deferred": {func(ctx context.Context, tx pgx.Tx, _ Event[added]) error { // fails only at COMMIT
			_, err := tx.Exec(ctx, "CREATE TEMP TABLE IF NOT EXISTS late (n int UNIQUE DEFERRABLE INITIALLY DEFERRED) ON COMMIT DROP")
			if err == nil {
				_, err = tx.Exec(ctx, "INSERT INTO late VALUES (1), (1)")
			}
			return err
		}, "late_n_key"},
	}
	var all []Definition
	var names []string
	for name, c := range cases {
		all, names = append(all, loggingProjection("tx_"+name, c.handler)), append(names, name)
	}
	w := newFixture(t, all...)
	token := w.append("s", added{1}, added{2})
	r := w.runner(Config{OnFailure: Stop, Attempts: 2}, all...)
	w.start(r)
	for i, name := range names {
		c := cases[name]
		if c.reason == "" {
			w.wait(token, all[i])
			continue
		}
		if reason := awaitStopped(t, r, i); !strings.Contains(reason, c.reason) || !strings.Contains(reason, `"test-s" version 1`) {
			t.Errorf("%s: reason is %q, want %q at version 1", name, reason, c.reason)
		}
		if n := queryValue[int](w, "SELECT count(*)::int FROM tx_"+name); n != 0 {
			t.Errorf("%s: got %d rows, want none", name, n)
		}
	}
}

// A panicking fold or an unstorable value stops the view, and the reason names the event and the cause.
func TestViewFailuresNameTheEvent(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	type text struct{ Text string }
	v := View[string, text]{
		Name: "texts", Version: 1, Events: testEvents,
		Folds: []Fold[string, text]{On(func(e Event[other]) string {
			if strings.Contains(e.Payload.Text, "\x00") {
				return e.Payload.Text
			}
			return e.Stream.ID
		}, func(s text, e Event[other]) text {
			if e.Payload.Text == "panic" {
				panic("fold of glass")
			}
			return text{e.Payload.Text}
		})},
	}
	for name, c := range map[string]struct{ bad, reason string }{
		"panic": {"panic", "a fold of view texts panicked: fold of glass"},
		"key":   {"a\x00b", `column "key": the text contains a zero byte`},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := newFixture(t, v)
			token := w.append("good", other{"fine"}, other{"still fine"})
			w.append("bad", other{"before"})
			w.append("bad", other{c.bad}, other{"after"})
			r := w.runner(Config{OnFailure: Stop, Attempts: 2}, v)
			w.start(r)
			reason := awaitStopped(t, r, 0)
			if !strings.Contains(reason, c.reason) || !strings.Contains(reason, `"test-bad" version 2`) {
				t.Errorf("got reason %q, want the cause and the failed event", reason)
			}
			w.wait(token, v)
			if diff := cmp.Diff(map[string]text{"good": {"still fine"}, "bad": {"before"}}, rowsOf(w, v)); diff != "" {
				t.Error(diff)
			}
		})
	}
}

// A constraint violation does not identify the event that caused it, so the worker bisects the batch.
func TestConstraintViolationNamesTheEvent(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	v := counts("limited")
	w := newFixture(t, v)
	w.exec(`ALTER TABLE readmodels.limited_v1 ADD CHECK ("sum" < 100)`)
	var all []any
	for range 30 {
		all = append(all, added{1})
	}
	w.append("a", all...)
	w.append("b", added{100})
	w.append("a", all...)
	r := w.runner(Config{OnFailure: Stop, Attempts: 2}, v)
	w.start(r)
	if reason := awaitStopped(t, r, 0); !strings.Contains(reason, `"test-b" version 1`) {
		t.Errorf("got reason %q, want the event of stream test-b", reason)
	}
	if diff := cmp.Diff(map[string]count{"a": {30, 30, 30}}, rowsOf(w, v)); diff != "" {
		t.Error(diff)
	}
}

// The error for an undecodable event names its type, stream, position and projection, but not its payload.
func TestUndecodableEventErrorOmitsPayload(t *testing.T) {
	t.Parallel()
	v := counts("reading")
	w := newFixture(t, v)
	bad := encode(t, added{1})[0]
	bad.Data = []byte("secret payload \xff")
	r, err := w.store.Append(t.Context(), eventstore.To(stream("s"), eventstore.NoStream, append(encode(t, added{1}), bad)...))
	if err != nil {
		t.Fatal(err)
	}
	run := w.runner(Config{OnFailure: Stop, Attempts: 2}, v)
	w.start(run)
	reason := awaitStopped(t, run, 0)
	for _, part := range []string{"test.added", `"test-s" version 2`, `"reading"`, r.Token.Marks()[0].Position.String()} {
		if !strings.Contains(reason, part) {
			t.Errorf("reason %q lacks %q", reason, part)
		}
	}
	if strings.Contains(reason, "secret") {
		t.Errorf("reason %q contains the payload", reason)
	}
	if got := rowsOf(w, v)["s"].Events; got != 0 {
		t.Errorf("%d events of the append are applied, want none", got)
	}
}

// A checkpoint beyond the end of the log means that commits were lost, so the projection stops.
func TestLostHistoryStops(t *testing.T) {
	t.Parallel()
	v := counts("ahead")
	w := newFixture(t, v)
	w.append("s", added{1})
	w.exec("UPDATE daybook.segments SET floor = 1000000 WHERE consumer = 'ahead'")
	r := w.runner(Config{}, v)
	w.start(r)
	if reason := awaitStopped(t, r, 0); !strings.Contains(reason, "history") {
		t.Errorf("got reason %q, want a history error", reason)
	}
}

func TestPausedByAnOperator(t *testing.T) {
	t.Parallel()
	v := counts("paused")
	w := newFixture(t, v)
	w.wait(eventstore.Token{}, v)
	w.exec("UPDATE daybook.consumers SET state = 'paused', reason = 'maintenance' WHERE consumer = 'paused'")
	r := w.runner(Config{Lease: 300 * time.Millisecond}, v)
	w.start(r)
	token := w.append("s", added{1})
	livetest.Eventually(t, "Health reports the pause", func() bool { return r.Health(t.Context()).Parts[0].State == "paused" })
	if e := mustBe[*StoppedError](t, NewWaiter(w.pool, WaiterConfig{}).WaitFor(t.Context(), token, v)); e.State != "paused" || e.Reason != "maintenance" {
		t.Errorf("got %v, want paused for maintenance", e)
	}
	w.exec("UPDATE daybook.consumers SET state = 'running', reason = '' WHERE consumer = 'paused'")
	w.wait(token, v)
	w.exec("UPDATE daybook.consumers SET state = 'paused' WHERE consumer = 'paused'")
	livetest.Eventually(t, "the running worker pauses", func() bool { return r.Health(t.Context()).Parts[0].State == "paused" })
}
