package e2e_test

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/internal/worker/demand"
	"github.com/daybook-go/daybook/projection"
)

// restingApp is an App with the longest ViewInterval, a view of new orders, an idle view and a relay.
type restingApp struct {
	*daybook.App
	t           *testing.T
	pool        *pgxpool.Pool
	busy, idle  projection.View[string, apptest.Order]
	broker      *apptest.Recorder
	checkpoints *checkpointTracer
	stop        func()
}

// checkpointTracer counts the statements that move checkpoints.
type checkpointTracer struct {
	outboxTracer
	moves atomic.Int64
}

func (c *checkpointTracer) TraceBatchQuery(_ context.Context, _ *pgx.Conn, d pgx.TraceBatchQueryData) {
	if strings.Contains(d.SQL, "commit_batch(") || strings.Contains(d.SQL, "SET floor = r.new_floor") {
		c.moves.Add(1)
	}
}

func newRestingApp(t *testing.T, segments int) *restingApp {
	a := &restingApp{
		t: t, busy: apptest.StatusView("busy"), idle: apptest.StatusView("idle"), broker: apptest.NewRecorder(), checkpoints: new(checkpointTracer),
	}
	a.idle.Folds = a.idle.Folds[1:]
	a.busy.Segments = segments
	a.idle.Segments = segments
	cfg := pgtest.New(t).Config()
	cfg.ConnConfig.Tracer = a.checkpoints
	a.pool = livetest.Connect(t, cfg)
	a.App = daybook.New(a.pool, daybook.Config{Store: postgres.Config{ViewInterval: demand.MaxRest}})
	t.Cleanup(a.Close)
	apptest.RegisterOrders(a.App)
	a.Project(a.busy)
	a.Project(a.idle)
	a.Publish("orders", a.broker)
	livetest.Check(t, a.Migrate(t.Context()))
	return a
}

func (a *restingApp) start() {
	a.stop = livetest.Start(a.t, func(ctx context.Context) error { return a.Run(ctx) })
	livetest.Eventually(a.t, "the App is ready", func() bool { return a.Health(a.t.Context()).Ready })
}

func startWithoutTicks(t *testing.T, segments int) *restingApp {
	a := newRestingApp(t, segments)
	store, err := a.Open(t.Context())
	livetest.Check(t, err)
	livetest.StopTicks(t, livetest.Engine(store))
	a.start()
	return a
}

func (a *restingApp) place() eventstore.Token {
	return apptest.PlaceOrder(a.t, a.App, uuid.NewString()).Token
}

// restingRounds includes rounds after the first, which a worker serves without a demand.
const restingRounds = 3

func TestCheckpointsMoveOncePerInterval(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	a := newRestingApp(t, 1)
	a.start()
	const commands, workers = 300, 7 // two views, the dispatcher and the relay's four segments
	began := time.Now()
	for range commands {
		a.place()
	}
	livetest.Until(t, a.pool, "all checkpoints reach the end, although nobody asks", "SELECT min(floor) = $1 FROM daybook.segments", commands)
	ticks := int64(time.Since(began)/demand.MaxRest) + 3 // the first commit comes at once
	if moves := a.checkpoints.moves.Load(); moves == 0 || moves > workers*ticks {
		t.Errorf("%d commands moved checkpoints %d times, want 1 to %d", commands, moves, workers*ticks)
	}
	a.broker.Want(t, map[string]int{"orders": commands})
}

func TestWaitersEndTheRest(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	for _, segments := range []int{1, 2} {
		t.Run(fmt.Sprint("segments=", segments), func(t *testing.T) {
			a := startWithoutTicks(t, segments)
			tx, err := a.pool.Begin(t.Context())
			livetest.Check(t, err)
			defer func() { livetest.Check(t, tx.Rollback(t.Context())) }()
			ctx, cancel := context.WithTimeout(t.Context(), livetest.Timeout)
			defer cancel()
			for name, db := range map[string]projection.Querier{"a pool": a.pool, "a transaction": tx} {
				waiter := projection.NewWaiter(db, projection.WaiterConfig{})
				for range restingRounds {
					if err := waiter.WaitFor(ctx, a.place(), a.busy, a.idle); err != nil {
						t.Fatalf("a waiter on %s: %v", name, err)
					}
				}
			}
		})
	}
}

// Without an epoch, an Asker reaches the workers only by a notification, as it does from another process.
func TestNotifiedDemandReachesEveryKindOfWorker(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	a := startWithoutTicks(t, 1)
	for range restingRounds {
		position := a.place().Marks()[0].Position.Ordinal()
		asker := demand.Asker{DB: a.pool}
		livetest.Eventually(t, "all checkpoints reach the command", func() bool {
			asker.Reach(t.Context(), position)
			return livetest.QueryValue[int64](t, a.pool, "SELECT min(floor) FROM daybook.segments") == position
		})
	}
}

func TestWaitIdleEndsTheRest(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	a := startWithoutTicks(t, 1)
	ctx, cancel := context.WithTimeout(t.Context(), livetest.Timeout)
	defer cancel()
	for range restingRounds {
		a.place()
		livetest.Check(t, a.WaitIdle(ctx))
	}
	if rows := livetest.QueryValue[int](t, a.pool, "SELECT count(*) FROM readmodels.busy"); rows != restingRounds {
		t.Errorf("the view has %d rows, want %d", rows, restingRounds)
	}
}

func TestViewIntervalOutOfRangeIsRefused(t *testing.T) {
	t.Parallel()
	pool := pgtest.New(t)
	for _, interval := range []time.Duration{-time.Second, 250, time.Minute} {
		app := daybook.New(pool, daybook.Config{Store: postgres.Config{ViewInterval: interval}})
		t.Cleanup(app.Close)
		_, err := app.Open(t.Context())
		apptest.WantError(t, err, "ViewInterval", interval.String(), "use 1ms to 1s")
	}
}

func TestStopStoresWhatWasPutOff(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	const unawaited = 4
	a := startWithoutTicks(t, 1)
	ctx, cancel := context.WithTimeout(t.Context(), livetest.Timeout)
	defer cancel()
	for range restingRounds {
		livetest.Check(t, projection.NewWaiter(a.pool, projection.WaiterConfig{}).WaitFor(ctx, a.place(), a.busy, a.idle))
	}
	for range unawaited {
		a.place()
	}
	a.stop()
	// A stop returns within its time limit, even if a slow worker is still storing its progress.
	livetest.Until(t, a.pool, "the views are up to date", `
SELECT (SELECT count(*) FROM readmodels.busy) = $1 AND min(floor) = $1 FROM daybook.segments WHERE consumer IN ('busy', 'idle')`,
		restingRounds+unawaited)
}
