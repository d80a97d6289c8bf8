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
	"github.com/daybook-go/daybook/internal/backoff"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/internal/worker/demand"
	"github.com/daybook-go/daybook/projection"
)

// restingApp is a running App with the longest ViewInterval, a view of new orders, an idle view and a relay.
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

func startRestingApp(t *testing.T, segments int) *restingApp {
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
	a.stop = livetest.Start(t, func(ctx context.Context) error { return a.Run(ctx) })
	livetest.Eventually(t, "the App is ready", func() bool { return a.Health(t.Context()).Ready })
	return a
}

func (a *restingApp) place() eventstore.Token {
	return apptest.PlaceOrder(a.t, a.App, uuid.NewString()).Token
}

// wantPrompt fails unless three rounds fit one interval at some time. No machine is that fast if a round needs a tick.
func wantPrompt(t *testing.T, what string, round func()) {
	t.Helper()
	livetest.Eventually(t, what+" is served between ticks", func() bool {
		began := time.Now()
		for range 3 {
			round()
		}
		return time.Since(began) < demand.MaxRest
	})
}

func TestCheckpointsMoveOncePerInterval(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	a := startRestingApp(t, 1)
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
			a := startRestingApp(t, segments)
			tx, err := a.pool.Begin(t.Context())
			livetest.Check(t, err)
			defer func() { livetest.Check(t, tx.Rollback(t.Context())) }()
			for name, db := range map[string]projection.Querier{"a pool": a.pool, "a transaction": tx} {
				waiter := projection.NewWaiter(db, projection.WaiterConfig{})
				wantPrompt(t, "a waiter on "+name, func() { livetest.Check(t, waiter.WaitFor(t.Context(), a.place(), a.busy, a.idle)) })
			}
		})
	}
}

// Without an epoch, an Asker reaches the workers only by a notification, as it does from another process.
func TestNotifiedDemandReachesEveryKindOfWorker(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	a := startRestingApp(t, 1)
	wantPrompt(t, "a notified demand", func() {
		position := a.place().Marks()[0].Position.Ordinal()
		asker := demand.Asker{DB: a.pool}
		asker.Reach(t.Context(), position)
		livetest.Until(t, a.pool, "all checkpoints reach the command", "SELECT min(floor) = $1 FROM daybook.segments", position)
	})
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

// A stop gives each worker only a moment, so the test takes the first stop for which the machine is fast enough.
func TestStopStoresWhatWasPutOff(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	const commands = 5
	livetest.Eventually(t, "a stop between two ticks leaves the views up to date", func() bool {
		a := startRestingApp(t, 1)
		livetest.Check(t, projection.NewWaiter(a.pool, projection.WaiterConfig{}).WaitFor(t.Context(), a.place(), a.busy, a.idle))
		tick := backoff.NextTick(time.Now(), demand.MaxRest)
		for range commands - 1 {
			a.place()
		}
		a.stop()
		const storedSQL = `
SELECT (SELECT count(*) FROM readmodels.busy) = $1 AND min(floor) = $1 FROM daybook.segments WHERE consumer IN ('busy', 'idle')`
		return time.Now().Before(tick) && livetest.QueryValue[bool](t, a.pool, storedSQL, commands)
	})
}
