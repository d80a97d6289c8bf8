package sagatest

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/eventstore/postgres/postgrestest"
	"github.com/daybook-go/daybook/eventstore/privacy"
	"github.com/daybook-go/daybook/internal/flow"
	"github.com/daybook-go/daybook/internal/worker/registry"
	"github.com/daybook-go/daybook/outbox/commands"
	"github.com/daybook-go/daybook/saga"
	"github.com/daybook-go/daybook/saga/internal/runtime"
	"github.com/daybook-go/daybook/saga/internal/store"
)

const (
	runTimeout  = 60 * time.Second // limits a whole run
	crashLease  = 300 * time.Millisecond
	steadyLease = 5 * time.Second
	maxDelay    = 300 * time.Millisecond // the longest that a slow command or consumer waits for another
)

// crashRun is one run of a scenario.
type crashRun struct {
	t           *testing.T
	def         saga.Definition
	scenario    Crashes
	fault       disturbance
	world       World
	clockOffset atomic.Int64 // how far the manager's clock is ahead, in nanoseconds

	mu              sync.Mutex
	visitCounts     map[string]int    // by crash point
	cancels         map[string]func() // by process name; each stops its process
	commandsStarted int
	deadlineSteps   map[string]bool // the steps that have a deadline
	sender          *faultySender
}

func newCrashRun(t *testing.T, def saga.Definition, s Crashes, d disturbance) *crashRun {
	return &crashRun{t: t, def: def, scenario: s, fault: d, visitCounts: map[string]int{}, deadlineSteps: map[string]bool{}, cancels: map[string]func(){}}
}

// The two simulated processes of a run. Each has its own connection pool, which is closed when the process is killed.
const (
	managerProcess    = "manager"
	dispatcherProcess = "dispatcher"
)

func (r *crashRun) run() result {
	r.t.Helper()
	ctx, stop := context.WithTimeout(context.Background(), runTimeout)
	defer stop()
	r.world.Pool = postgrestest.New(r.t)
	opened, err := postgres.New(ctx, r.world.Pool, postgres.Config{})
	r.must("open the store", err)
	r.t.Cleanup(opened.Close)
	r.world.Store = opened
	keyset := filepath.Join(r.t.TempDir(), "keyset.json")
	r.must("create a keyset", privacy.AddLocalKey(keyset))
	keys, err := privacy.Open(ctx, r.world.Pool, privacy.Config{KMS: privacy.LocalKeyset(keyset)})
	r.must("open the keys", err)
	r.t.Cleanup(keys.Close)
	r.must("install the saga", saga.Install(ctx, r.world.Pool, r.def))
	r.sender = &faultySender{r: r}

	running, end := context.WithCancel(ctx)
	var processes sync.WaitGroup
	processes.Go(func() { r.supervise(running, managerProcess, r.runManager) })
	processes.Go(func() { r.supervise(running, dispatcherProcess, r.runDispatcher) })
	defer processes.Wait()
	defer end()
	r.must("start", r.scenario.Start(ctx, r.world))
	r.settle(ctx)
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
		pool, err := pgxpool.NewWithConfig(ctx, cfg)
		if err != nil {
			return
		}
		processCtx, kill := context.WithCancel(ctx)
		r.mu.Lock()
		r.cancels[name] = kill
		r.mu.Unlock()
		err = process(processCtx, pool)
		killed := processCtx.Err() != nil
		kill()
		pool.Close()
		if err != nil && !killed {
			r.t.Errorf("sagatest: the %s failed: %v", name, err)
			return
		}
	}
}

func (r *crashRun) runManager(ctx context.Context, pool *pgxpool.Pool) error {
	b := r.scenario.Bus(r.world)
	r.sender.setInner(commands.ForSagas(b, r.world.Store.Outbox()))
	m, err := saga.NewManager(pool, r.delaySource(r.world.Store.Log(), eventsConsumer), probedSender{r.sender, ctx}, saga.Config{
		Lease: r.lease(), Poll: 20 * time.Millisecond, RetryBase: 10 * time.Millisecond, RetryCap: 50 * time.Millisecond, BatchSize: 3,
		Clock: r.now, Wake: r.world.Store.Wake,
	}, r.def)
	if err != nil {
		return err
	}
	return m.Run(ctx)
}

// probedSender is the sender of one manager process. The manager reports its crash points to it.
type probedSender struct {
	*faultySender
	ctx context.Context
}

func (p probedSender) Reach(at runtime.CrashPoint) { p.r.reach(p.ctx, managerProcess, string(at)) }

func (r *crashRun) runDispatcher(ctx context.Context, pool *pgxpool.Pool) error {
	b := r.scenario.Bus(r.world, func(next bus.Handler) bus.Handler {
		return func(commandCtx context.Context, c *bus.Command) (bus.Reply, error) {
			name := "command " + c.Type
			r.reach(ctx, dispatcherProcess, name+" received")
			r.delayCommand(commandCtx, c)
			reply, err := next(commandCtx, c)
			if r.fault.expireKeysAtOnce {
				r.expireKeys(context.WithoutCancel(commandCtx)) // a lost lease must not fail the test
			}
			r.reach(ctx, dispatcherProcess, name+" executed")
			return reply, err
		}
	})
	d, err := commands.NewDispatcher(pool, commands.Local(r.world.Store.Outbox()), b, commands.Config{
		Lease: r.lease(), Wake: r.world.Store.Wake, Logger: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		return err
	}
	return d.Run(ctx)
}

// lease returns the lease duration. It is short only in runs that wait for a takeover, because a slow machine can lose
// a short lease, which repeats commands.
func (r *crashRun) lease() time.Duration {
	if len(r.fault.crashAt) > 0 || r.fault.rewind {
		return crashLease
	}
	return steadyLease
}

// now is the manager's clock.
func (r *crashRun) now() time.Time { return time.Now().Add(time.Duration(r.clockOffset.Load())) }

// reach counts a visit to a crash point, and kills the process if the disturbance names this visit. The server
// terminates the process's connections first, so that no open transaction commits. reach then blocks until ctx ends.
func (r *crashRun) reach(ctx context.Context, process, point string) {
	r.mu.Lock()
	r.visitCounts[point]++
	crashes := r.fault.crashAt[point] == r.visitCounts[point]
	kill := r.cancels[process]
	r.mu.Unlock()
	if !crashes {
		return
	}
	r.terminateConnections(process)
	if r.fault.rewind && process == managerProcess {
		r.rewind()
	}
	kill()
	<-ctx.Done()
}

func (r *crashRun) terminateConnections(process string) {
	var n int
	err := r.world.Pool.QueryRow(context.Background(), `SELECT count(pg_terminate_backend(pid))::int FROM pg_stat_activity
		WHERE application_name = $1 AND datname = current_database()`, process).Scan(&n)
	if err != nil {
		r.t.Errorf("sagatest: terminate connections: %v", err)
	}
}

// rewind resets the checkpoints of the saga's consumers, so that all events and replies are delivered again.
func (r *crashRun) rewind() {
	ctx, st := context.Background(), store.Store{Saga: r.def.Name()}
	for _, ref := range []registry.Ref{st.Events(), st.Replies()} {
		err := pgx.BeginFunc(ctx, r.world.Pool, func(tx pgx.Tx) error {
			return errors.Join(registry.Fence(ctx, tx, ref), registry.Reset(ctx, tx, ref, eventstore.Position{}))
		})
		if err != nil {
			r.t.Errorf("sagatest: reset checkpoint: %v", err)
		}
	}
}

// delayCommand runs before each command. The slow step's command waits up to maxDelay for another command to start. The
// late step's command waits until its deadline has expired and compensation has begun.
func (r *crashRun) delayCommand(ctx context.Context, c *bus.Command) {
	r.mu.Lock()
	before := r.commandsStarted
	r.commandsStarted++
	r.mu.Unlock()
	if r.fault.name == baselineName {
		r.recordDeadline(c)
	}
	belongsTo := func(step string) bool { return step != "" && c.ID == r.firstCommandID(step) }
	switch {
	case belongsTo(r.fault.slowStep):
		r.poll(ctx, maxDelay, func() bool {
			r.mu.Lock()
			defer r.mu.Unlock()
			return r.commandsStarted > before+1
		})
	case belongsTo(r.fault.lateStep) && !r.fault.withhold:
		r.expireDeadline(ctx, r.fault.lateStep)
		// Wait for any undo. The undo of another step may come first, and is not executed until this command has
		// finished.
		r.poll(ctx, runTimeout, func() bool {
			return r.queryInt("SELECT count(*) FROM daybook.saga_commands WHERE direction = 'undo'") > 0
		})
	}
}

// recordDeadline records whether the command's step has a deadline.
func (r *crashRun) recordDeadline(c *bus.Command) {
	for _, step := range r.startedSteps() {
		if c.ID == r.firstCommandID(step) && r.queryInt(deadlineSQL, step) > 0 {
			r.mu.Lock()
			r.deadlineSteps[step] = true
			r.mu.Unlock()
		}
	}
}

func (r *crashRun) hasDeadline(step string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.deadlineSteps[step]
}

// expireDeadline waits until the step's deadline is set, and advances the manager's clock past it.
func (r *crashRun) expireDeadline(ctx context.Context, step string) {
	r.poll(ctx, runTimeout, func() bool { return r.queryInt(deadlineSQL, step) > 0 })
	r.clockOffset.Store(r.queryInt(deadlineSQL, step) * int64(time.Millisecond))
}

// deadlineSQL returns the milliseconds until one second after a step's deadline, by the database's clock. It returns 0
// if the step has no deadline.
const deadlineSQL = `SELECT coalesce(max(extract(epoch FROM t.due_at - clock_timestamp()) * 1000 + 1000), 0)::bigint
  FROM daybook.timers t WHERE t.name LIKE '%' || $1::text || '/deadline'`

// firstCommandID returns the ID of a step's first command, or the zero ID if no instance has started.
func (r *crashRun) firstCommandID(step string) (id [16]byte) {
	var key string
	if err := r.world.Pool.QueryRow(context.Background(), "SELECT key FROM daybook.sagas WHERE saga = $1 LIMIT 1", r.def.Name()).Scan(&key); err != nil {
		return id
	}
	return flow.CommandID(flow.Ref{Saga: r.def.Name(), Key: key, Run: 1}, step, flow.Do, 1)
}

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
	tick := time.NewTicker(20 * time.Millisecond) // most conditions cost several queries
	defer tick.Stop()
	for !condition() {
		select {
		case <-tick.C:
		case <-ctx.Done():
			return false
		}
	}
	return true
}

// visits returns how often each crash point was reached.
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
func (r *crashRun) startedSteps() (names []string) {
	rows, err := r.world.Pool.Query(context.Background(), "SELECT DISTINCT step FROM daybook.saga_commands WHERE direction = 'do' ORDER BY step")
	r.must("list the steps", err)
	defer rows.Close()
	for rows.Next() {
		var name string
		r.must("list the steps", rows.Scan(&name))
		names = append(names, name)
	}
	return names
}
