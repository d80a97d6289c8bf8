package projection

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/internal/worker/consumer"
)

// A wait that ends before its first successful query reports the progress of the worker in this process.
func TestStaleErrorBeforeTheFirstQuery(t *testing.T) {
	t.Parallel()
	release := make(chan struct{})
	p := loggingProjection("told", func(ctx context.Context, _ pgx.Tx, e Event[added]) error {
		if e.Payload.N == 2 {
			select {
			case <-release:
			case <-ctx.Done():
				return ctx.Err()
			}
		}
		return nil
	})
	w := newFixture(t, p)
	w.start(w.runner(Config{}, p))
	first := w.append("s", added{1})
	w.wait(first, p)
	second := w.append("s", added{2})
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	e := mustBe[*StaleError](t, NewWaiter(noDatabase{}, WaiterConfig{}).WaitFor(ctx, second, p))
	if e.Have != first.Marks()[0].Position || e.Behind != 1 || e.Idle || !errors.Is(e, context.Canceled) {
		t.Errorf("got %+v, want the local worker's progress and context.Canceled", e)
	}
	close(release)
	w.wait(second, p)
}

// noDatabase is a Querier whose queries always fail.
type noDatabase struct{}

func (noDatabase) Query(context.Context, string, ...any) (pgx.Rows, error) {
	return nil, errors.New("there is no database")
}

// Constant progress of the local worker must not postpone the query that detects a token beyond the log.
func TestWaitPollsWhileWorkerAdvances(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	v := counts("moving")
	w := newFixture(t, v)
	var last eventstore.Token
	for range 20 {
		events := make([]any, 200)
		for i := range events {
			events[i] = added{1}
		}
		last = w.append("s", events...)
	}
	end := last.Marks()[0].Position.Ordinal()
	beyond := eventstore.MakeToken(last.Epoch(), eventstore.Mark{Partition: 3, Position: eventstore.PositionAt(1 << 40)})
	floor := func() int64 { return queryValue[int64](w, "SELECT floor FROM daybook.segments") }
	w.start(w.runner(Config{BatchSize: 1}, v)) // signals progress after each event
	livetest.Eventually(t, "the view advances", func() bool { return floor() > 0 })
	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	defer cancel()
	mustBe[*eventstore.HistoryError](t, w.waiter().WaitFor(ctx, beyond, v))
	if at := floor(); at >= end {
		t.Errorf("the wait failed only when the worker was idle, at position %d of %d", at, end)
	}
}

// A crash or failover can undo a view's last commits before the worker in this process notices.
func TestWaiterDoesNotTrustProgressThatTheDatabaseLost(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	v := counts("recovered")
	w := newFixture(t, v)
	w.start(w.runner(Config{Lease: time.Minute}, v))
	token := w.append("s", added{1})
	// A wait could see the commit before the worker signals it. The next one would then take that signal for a new commit.
	livetest.Eventually(t, "the worker signals its commit", func() bool {
		reached, _ := consumer.ReachedBy(consumer.Ref(v.ConsumerRef()), token.Epoch())
		return !reached.Applied.Floor().Before(token.Marks()[0].Position)
	})
	// The lease changes too, so that the worker cannot catch up during the test.
	w.exec("UPDATE daybook.segments SET floor = 0, owner = 'other', epoch = epoch + 1")
	w.exec("DELETE FROM daybook.checkpoints")

	ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
	defer cancel()
	mustBe[*StaleError](t, NewWaiter(w.pool, WaiterConfig{}).WaitFor(ctx, token, v))
}

// Planning the query of a wait takes several times as long as running it.
func TestWaitReusesItsPlan(t *testing.T) {
	t.Parallel()
	v := counts("replanned")
	w := newFixture(t, v)
	w.start(w.runner(Config{}, v))
	token := w.append("s", added{1})
	w.wait(token, v)
	conn, err := w.pool.Acquire(t.Context())
	livetest.Check(t, err)
	defer conn.Release()
	for range 20 {
		livetest.Check(t, NewWaiter(conn, WaiterConfig{}).WaitFor(t.Context(), token, v))
		livetest.Check(t, NewWaiter(conn, WaiterConfig{}).WaitFor(t.Context(), token, v, v))
	}
	const plansSQL = "SELECT custom_plans FROM pg_prepared_statements WHERE statement = $1"
	for name, sql := range map[string]string{"one projection": waitUsualSQL, "several": waitProgressSQL} {
		if n := livetest.QueryValue[int](t, conn, plansSQL, pgsql.Expand(sql, "daybook")); n > 5 {
			t.Errorf("a wait for %s: got %d custom plans, want only the first 5", name, n)
		}
	}
}
