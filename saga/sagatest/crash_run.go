package sagatest

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore/privacy"
	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/stage"
	"github.com/daybook-go/daybook/internal/base/inner"
	"github.com/daybook-go/daybook/internal/command/buses"
	"github.com/daybook-go/daybook/internal/command/dispatch"
	"github.com/daybook-go/daybook/internal/command/dispatch/queue"
	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/internal/saga/runtime"
	"github.com/daybook-go/daybook/internal/saga/sagamanager"
	"github.com/daybook-go/daybook/internal/saga/store"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/worker/parking"
	"github.com/daybook-go/daybook/saga"
)

const (
	runTimeout  = 60 * time.Second // limits a whole run
	crashLease  = 300 * time.Millisecond
	steadyLease = 5 * time.Second
	maxDelay    = 300 * time.Millisecond // the longest that a slow command or consumer waits for another
)

type crashRun struct {
	store        *pgstore.Store // the engine of world.Store
	t            testing.TB
	def          saga.Definition
	parts        flow.Parts
	scenario     Crashes
	fault        disturbance
	world        World
	clockOffset  atomic.Int64            // how far the manager's clock is ahead, in nanoseconds
	managerBus   atomic.Pointer[bus.Bus] // of the current manager process
	localSteps   atomic.Int64            // counted when a manager stops
	cancelled    atomic.Bool             // Crashes.Cancel has appended its event
	frozen       sync.RWMutex            // while it is locked, the manager commits nothing
	waits        []flow.Step             // the Wait and Until steps that were seen waiting
	secondAnswer []string                // the effects that a repeated answer had by itself

	mu              sync.Mutex
	visitCounts     map[string]int    // by crash point
	cancels         map[string]func() // by process name; each kills its process
	commandsStarted int
	deadlineSteps   map[string]bool // the steps that have a deadline
	commandPoints   []string        // the crash points of commands
}

func newCrashRun(t testing.TB, def saga.Definition, s Crashes, d disturbance) *crashRun {
	return &crashRun{t: t, def: def, scenario: s, fault: d, visitCounts: map[string]int{}, deadlineSteps: map[string]bool{}, cancels: map[string]func(){}}
}

// The two simulated processes of a run. Each has its own connection pool, which is closed when the process is killed.
const (
	managerProcess    = "manager"
	dispatcherProcess = "dispatcher"
)

var errKilled = errors.New("sagatest: the process was killed")

func (r *crashRun) run() result {
	r.t.Helper()
	ctx, stop := context.WithTimeout(context.Background(), runTimeout)
	defer stop()
	r.world.Pool = pgtest.New(r.t)
	opened, err := pgstore.New(ctx, r.world.Pool, pgstore.Config{})
	r.must("open the store", err)
	r.t.Cleanup(opened.Close)
	r.store, r.world.Store = opened, opened.Public()
	keyset := filepath.Join(r.t.TempDir(), "keyset.json")
	r.must("create a keyset", privacy.AddLocalKey(keyset))
	keys, err := privacy.Open(ctx, r.world.Pool, privacy.Config{KMS: privacy.LocalKeyset(keyset)})
	r.must("open the keys", err)
	r.t.Cleanup(keys.Close)
	if r.scenario.Define != nil {
		r.def = r.scenario.Define(r.world)
	}
	r.parts, err = flow.PartsOf(r.def)
	r.must("define the saga", err)
	r.must("install the saga", sagamanager.Install(ctx, r.world.Pool, r.def))

	early := r.fault.cancelAt == atStart || r.fault.waitFault == answerEarly
	if early {
		r.startWithEarlyEvent(ctx)
	}
	running, end := context.WithCancel(ctx)
	var processes sync.WaitGroup
	processes.Go(func() { r.supervise(running, managerProcess, r.runManager) })
	processes.Go(func() { r.supervise(running, dispatcherProcess, r.runDispatcher) })
	defer processes.Wait()
	defer end()
	if !early {
		r.must("start", r.scenario.Start(ctx, r.world))
	}
	if r.fault.withhold {
		processes.Go(func() { r.expireDeadline(running, r.fault.lateStep) })
	}
	r.serveWaits(ctx)
	r.awaitIdle(ctx)
	r.disturbAfterEnd(ctx)
	return r.readResult(ctx)
}

func (r *crashRun) must(operation string, err error) {
	r.t.Helper()
	if err != nil {
		r.t.Fatalf("sagatest: %s: %v", operation, err)
	}
}

// supervise runs a process, and restarts it whenever it is killed, until ctx ends.
func (r *crashRun) supervise(ctx context.Context, name string, process func(context.Context, *pgxpool.Pool) error) {
	for ctx.Err() == nil {
		cfg := r.world.Pool.Config()
		cfg.ConnConfig.RuntimeParams["application_name"] = name
		var dead atomic.Bool
		cfg.PrepareConn = func(context.Context, *pgx.Conn) (bool, error) {
			if dead.Load() { // otherwise the process would reconnect, and store its results while it shuts down
				return false, errKilled
			}
			return true, nil
		}
		pool, err := pgxpool.NewWithConfig(ctx, cfg)
		if err != nil {
			return
		}
		processCtx, kill := context.WithCancel(ctx)
		r.mu.Lock()
		r.cancels[name] = func() {
			dead.Store(true)
			r.terminateConnections(name)
			if r.fault.rewind && name == managerProcess {
				r.rewind()
			}
			kill()
		}
		r.mu.Unlock()
		err = process(processCtx, pool)
		killed := processCtx.Err() != nil || dead.Load()
		kill()
		pool.Close()
		if err != nil && !killed {
			r.t.Errorf("sagatest: the %s failed: %v", name, err)
			return
		}
	}
}

// newBus returns the bus of one process. The middleware of its faults comes first.
func (r *crashRun) newBus(faults ...bus.Middleware) *bus.Bus {
	builtIn := []bus.Middleware{bus.Validate(), bus.Retry(aggregate.Retry{}), bus.Idempotent(r.store)}
	b := buses.New(buses.Config{}, slices.Concat(faults, r.scenario.Middleware, builtIn)...)
	r.scenario.Handlers(r.world, b)
	return b
}

func (r *crashRun) runManager(ctx context.Context, pool *pgxpool.Pool) error {
	b := r.newBus()
	if err := dispatch.HandleCalls(b, r.def); err != nil {
		return err
	}
	r.managerBus.Store(b)
	sender := faultySender{dispatch.ForSagas(b, r.store.Outbox()), r}
	var budget time.Duration
	if r.fault.local {
		budget = runTimeout
	}
	m, err := sagamanager.New(pool, r.delaySource(r.store.Log(), eventsConsumer), sender, sagamanager.Config{
		Lease: r.lease(), Poll: 20 * time.Millisecond, RetryBase: 10 * time.Millisecond, RetryCap: 50 * time.Millisecond, BatchSize: 3,
		Clock: r.now, Wake: r.store.Wake, LocalBudget: budget,
		Probe: func(point string) {
			r.awaitThaw()
			r.reach(ctx, managerProcess, point)
		},
	}, r.def)
	if err != nil {
		return err
	}
	defer func() { r.localSteps.Add(m.Totals(runtime.Local)[0]) }()
	return m.Run(ctx)
}

func (r *crashRun) awaitThaw() {
	r.frozen.RLock()
	defer r.frozen.RUnlock()
}

func (r *crashRun) runDispatcher(ctx context.Context, pool *pgxpool.Pool) error {
	b := r.newBus(func(next bus.Handler) bus.Handler {
		return func(commandCtx context.Context, c *bus.Command) (bus.Reply, error) {
			name := "command " + c.Type
			r.reachCommand(ctx, name+" received")
			r.delayCommand(commandCtx, c)
			reply, err := next(commandCtx, c)
			if r.fault.expireKeysAtOnce {
				r.expireKeys(context.WithoutCancel(commandCtx)) // a lost lease must not fail the test
			}
			r.reachCommand(ctx, name+" executed")
			return reply, err
		}
	})
	if err := dispatch.HandleCalls(b, r.def); err != nil {
		return err
	}
	if r.fault.local {
		r.handResultsToManager(b)
	}
	d, err := dispatch.NewDispatcher(pool, dispatch.Local(r.store.Outbox()), b, dispatch.Config{
		Lease: r.lease(), Wake: r.store.Wake, Logger: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		return err
	}
	return d.Run(ctx)
}

// handResultsToManager makes the dispatcher on b hand the results of calls to the manager, as it does if they share a bus.
func (r *crashRun) handResultsToManager(b *bus.Bus) {
	for _, name := range b.Types() {
		if route := inner.Of(b).RouteInfo(name).Receiver; route != nil {
			route.Store(new(stage.Receiver(func(ctx context.Context, result stage.Result) bool {
				receive := inner.Of(r.managerBus.Load()).RouteInfo(name).Receiver.Load() // the manager has sent the command, so it has a bus
				return receive != nil && (*receive)(ctx, result)
			})))
		}
	}
}

// lease returns the lease duration. It is short only in runs that wait for a takeover, because a slow machine can lose
// a short lease, which repeats commands.
func (r *crashRun) lease() time.Duration {
	if len(r.fault.crashAt) > 0 || r.fault.rewind || r.fault.waitFault == killWaiting {
		return crashLease
	}
	return steadyLease
}

// now is the manager's clock.
func (r *crashRun) now() time.Time { return time.Now().Add(time.Duration(r.clockOffset.Load())) }

// advanceClock moves the manager's clock past a timer, if that is set. The clock never goes back.
func (r *crashRun) advanceClock(timer string) {
	ahead := r.queryInt(aheadSQL, flow.TimerName(r.ref(), timer)) * int64(time.Millisecond)
	r.mu.Lock()
	defer r.mu.Unlock()
	r.clockOffset.Store(max(r.clockOffset.Load(), ahead))
}

// aheadSQL returns the milliseconds until one second after a timer is due, by the database's clock. It returns 0 if the
// timer is not set.
const aheadSQL = `SELECT coalesce(max(extract(epoch FROM t.due_at - clock_timestamp()) * 1000 + 1000), 0)::bigint
  FROM daybook.timers t WHERE t.name = $1`

func (r *crashRun) hasTimer(timer string) bool {
	return r.queryInt("SELECT count(*) FROM daybook.timers WHERE name = $1", flow.TimerName(r.ref(), timer)) > 0
}

// ref identifies the instance. Its key is empty until the instance has started.
func (r *crashRun) ref() flow.Ref {
	ref := flow.Ref{Saga: r.def.Name(), Run: 1}
	err := r.world.Pool.QueryRow(context.Background(), "SELECT coalesce(min(key), '') FROM daybook.sagas WHERE saga = $1", ref.Saga).Scan(&ref.Key)
	if err != nil {
		r.t.Errorf("sagatest: read the instance's key: %v", err)
	}
	return ref
}

// awaitIdle waits until the instance has ended, every command has a result and every consumer has caught up.
func (r *crashRun) awaitIdle(ctx context.Context) {
	r.t.Helper()
	idle := r.poll(ctx, runTimeout, func() bool { return r.t.Failed() || r.queryInt(unsettledSQL, r.safeHead(ctx)) == 0 })
	if r.t.Failed() || !idle || ctx.Err() != nil { // after the timeout, the safe head reads as 0
		r.t.Fatalf("sagatest: the saga did not finish:\n%s", r.report())
	}
}

// safeHead returns the position that the consumers must reach.
func (r *crashRun) safeHead(ctx context.Context) int64 {
	head, err := r.store.SafeHead(ctx)
	if err != nil && ctx.Err() == nil { // errors are expected in a killed process
		r.t.Errorf("sagatest: %v", err)
	}
	return head.Ordinal()
}

// awaitEvents waits until the saga has processed all events that are committed now.
func (r *crashRun) awaitEvents(ctx context.Context) {
	token, err := r.world.Store.HeadToken(ctx)
	if err != nil && ctx.Err() == nil {
		r.t.Errorf("sagatest: %v", err)
	}
	if !token.IsZero() {
		r.poll(ctx, runTimeout, func() bool { return r.floor(store.EventsConsumer(r.def.Name())) >= token.Marks()[0].Position.Ordinal() })
	}
}

// floor returns the position up to which a consumer has processed its input.
func (r *crashRun) floor(consumer string) int64 {
	return r.queryInt("SELECT coalesce(min(floor), 0) FROM daybook.segments WHERE consumer = $1", consumer)
}

// unsettledSQL counts unfinished work: a missing or active instance, commands without a result, waiting commands,
// blocked keys and consumers behind position $1.
var unsettledSQL = `SELECT CASE WHEN EXISTS (SELECT FROM daybook.sagas) THEN 0 ELSE 1 END
  + (SELECT count(*) FROM daybook.sagas WHERE ended_at IS NULL)
  + (SELECT count(*) FROM daybook.saga_commands WHERE replied_at IS NULL AND NOT closed)
  + ` + pgsql.Expand(queue.AnySQL, pgsql.DefaultSchema) + `::int
  + (SELECT count(*) FROM (` + pgsql.Expand(parking.CountsSQL, pgsql.DefaultSchema) + `) k)
  + (SELECT count(*) FROM daybook.segments g JOIN daybook.consumers c USING (consumer, version) WHERE c.kind IN ('saga', 'dispatcher') AND g.floor < $1)`

func (r *crashRun) queryInt(sql string, args ...any) (n int64) {
	if err := r.world.Pool.QueryRow(context.Background(), sql, args...).Scan(&n); err != nil {
		r.t.Errorf("sagatest: %s: %v", sql, err)
	}
	return n
}

// poll reports whether condition became true within limit.
func (r *crashRun) poll(ctx context.Context, limit time.Duration, condition func() bool) bool {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	for !condition() {
		if !backoff.Sleep(ctx, 20*time.Millisecond) { // most conditions cost several queries
			return false
		}
	}
	return true
}

func (r *crashRun) visits() map[string]int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return maps.Clone(r.visitCounts)
}

func (r *crashRun) totalVisits() (n int) {
	for _, visits := range r.visits() {
		n += visits
	}
	return n
}

// startedSteps returns the names of the steps that have sent a command.
func (r *crashRun) startedSteps() []string {
	rows, _ := r.world.Pool.Query(context.Background(), "SELECT DISTINCT step FROM daybook.saga_commands WHERE direction = 'do' ORDER BY step")
	names, err := pgx.CollectRows(rows, pgx.RowTo[string])
	r.must("list the steps", err)
	return names
}
