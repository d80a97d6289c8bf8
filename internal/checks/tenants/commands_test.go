package tenants

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/keydetail"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/command/dispatch/commandadmin"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/outbox/commands"
)

type commandsJob struct{ N int }

// commandsApp is a running App with 4 workers, in which each tenant has its own handler for commandsJob.
type commandsApp struct {
	*daybook.App
	pool     *pgxpool.Pool
	handlers sync.Map
}

func newCommandsApp(t *testing.T) *commandsApp {
	a := &commandsApp{pool: newDatabase(t)}
	a.App = daybook.New(a.pool, daybook.Config{
		Tenants: true, Logger: slog.New(slog.NewTextHandler(t.Output(), nil)), Commands: commands.Config{Workers: 4, BatchSize: 10, Attempts: 1},
	})
	t.Cleanup(a.Close)
	daybook.Command(a.App, "order.place", daybook.Aggregate(a.App, apptest.OrderType), apptest.Place.Decide)
	bus.Handle(a.Bus(), bus.TypeOf[commandsJob]("job", bus.WithoutKey()), func(ctx context.Context, job commandsJob) (bus.Reply, error) {
		handle, _ := a.handlers.Load(tenancy.From(ctx))
		return bus.Reply{}, handle.(func(context.Context, int) error)(ctx, job.N)
	})
	apptest.Start(t, a.App)
	return a
}

func (a *commandsApp) tenant(t *testing.T, name string, handle func(context.Context, int) error) context.Context {
	a.handlers.Store(name, handle)
	return apptest.AddTenant(t, a.App, name)
}

// jobs enqueues the jobs 0 to n-1 in one transaction.
func (a *commandsApp) jobs(t *testing.T, ctx context.Context, n int, target func(int) string) {
	t.Helper()
	list := make([]bus.Command, n)
	for i := range list {
		var err error
		list[i], err = a.Bus().Prepare(context.WithoutCancel(ctx), commandsJob{i}, bus.To(target(i)))
		livetest.Check(t, err)
	}
	livetest.Check(t, pgx.BeginFunc(ctx, a.pool, func(tx pgx.Tx) error { return commands.Enqueue(ctx, tx, list...) }))
}

func (a *commandsApp) run(t *testing.T, ctx context.Context, to string, command any, opts ...bus.SendOption) bus.Operation {
	t.Helper()
	id, err := a.Enqueue(ctx, to, command, append(opts, bus.InScope("s"))...)
	livetest.Check(t, err)
	return a.await(t, ctx, id)
}

func (a *commandsApp) await(t *testing.T, ctx context.Context, id uuid.UUID) (last bus.Operation) {
	t.Helper()
	for op, err := range a.Queue().Watch(ctx, "s", id) {
		livetest.Check(t, err)
		last = op
	}
	return last
}

func (a *commandsApp) setState(t *testing.T, tenant string, state tenancy.State) {
	livetest.Exec(t, a.pool, `UPDATE daybook.tenants SET state = $2 WHERE name = $1`, tenant, string(state))
}

func (a *commandsApp) work(t *testing.T, tenant string) string {
	return strings.Join(livetest.QueryColumn[string](t, a.pool, `SELECT daybook.tenant_command_work($1)`, tenant), "; ")
}

func TestQueuedCommandsSeparateTenants(t *testing.T) {
	t.Parallel()
	a := newCommandsApp(t)
	seen := make(chan bus.Command, 10)
	report := func(ctx context.Context, n int) error {
		c, _ := bus.CommandFrom(ctx)
		if seen <- c; n < 0 {
			return bus.Permanent(errors.New("broken"))
		}
		return nil
	}
	acme, globex := a.tenant(t, "acme", report), a.tenant(t, "globex", report)

	t.Run("equal keys and IDs", func(t *testing.T) {
		for to, opt := range map[string]bus.SendOption{"keyed": bus.WithKey("k"), "named": bus.WithID(uuid.UUID{1})} {
			first, second := a.run(t, acme, to, apptest.Place{Cents: 1}, opt), a.run(t, globex, to, apptest.Place{Cents: 2}, opt)
			for _, op := range []bus.Operation{first, second} {
				if op.State != bus.OperationDone || op.Stream != apptest.OrderType.Stream(to) || op.Version != 1 || op.Scope != "s" {
					t.Errorf("got %+v, want version 1 of order-%s", op, to)
				}
			}
			if again := a.run(t, acme, to, apptest.Place{Cents: 1}, opt); again.ID != first.ID || second.ID == first.ID {
				t.Errorf("got the IDs %s, %s and %s, want one per tenant", first.ID, second.ID, again.ID)
			}
			_, err := a.Queue().Operation(globex, "s", first.ID)
			wantIs(t, err, bus.ErrNoOperation)
			_, err = a.Queue().Operation(t.Context(), "acme/s", first.ID)
			wantIs(t, err, eventstore.ErrNoTenant)
		}
		if op := a.await(t, globex, keydetail.OperationID("s", "k")); op.State != bus.OperationDone {
			t.Errorf("got %+v by OperationID, want done", op)
		}
	})
	t.Run("in a transaction", func(t *testing.T) {
		id := uuid.UUID{2}
		for _, ctx := range []context.Context{acme, globex} {
			c, err := a.Bus().Prepare(ctx, commandsJob{}, bus.To("c7"), bus.WithID(id), bus.InScope("s"))
			livetest.Check(t, err)
			livetest.Check(t, pgx.BeginFunc(ctx, a.pool, func(tx pgx.Tx) error {
				if _, err := a.WithTx(tx).Enqueue(ctx, "", commandsJob{}); err != nil {
					return err
				}
				return commands.Enqueue(ctx, tx, c)
			}))
			a.await(t, ctx, id)
			got := []bus.Command{<-seen, <-seen}
			slices.SortFunc(got, func(x, y bus.Command) int { return strings.Compare(x.Target, y.Target) })
			if got[0].Target != "" || got[1].Target != "c7" || got[1].ID != id || got[1].Metadata.Tenant != tenancy.From(ctx) {
				t.Errorf("the handler got %+v, want the commands as they were sent", got)
			}
		}
	})
	t.Run("another tenant in the metadata", func(t *testing.T) {
		other := bus.WithMetadata(eventstore.Metadata{Tenant: "globex"})
		_, err := a.Send(acme, "1", apptest.Place{Cents: 1}, other)
		wantIs(t, err, eventstore.ErrInvalid)
		_, err = a.Enqueue(acme, "1", apptest.Place{Cents: 1}, other)
		wantIs(t, err, eventstore.ErrInvalid)
	})
	t.Run("tenants that are not served", func(t *testing.T) {
		worker := tenancy.AsWorker(a.tenant(t, "leaver", report), "leaver")
		a.tenant(t, "late", report)
		a.setState(t, "leaver", tenancy.Leaving)
		a.setState(t, "late", tenancy.Suspended)
		for ctx, want := range map[context.Context]error{
			t.Context(): eventstore.ErrNoTenant, daybook.WithTenant(acme, "nobody"): eventstore.ErrUnknownTenant,
			daybook.WithTenant(acme, "late"): eventstore.ErrTenantSuspended, worker: eventstore.ErrTenantMoved,
		} {
			_, err := a.Enqueue(ctx, "1", commandsJob{})
			wantIs(t, err, want)
			c, _ := a.Bus().Prepare(ctx, commandsJob{})
			wantIs(t, pgx.BeginFunc(ctx, a.pool, func(tx pgx.Tx) error { return commands.Enqueue(ctx, tx, c) }), want)
		}
	})
	t.Run("failed commands", func(t *testing.T) {
		admin := commandadmin.Admin{DB: a.pool, Schema: "daybook"}
		op := a.run(t, acme, "c-8", commandsJob{-1}, bus.ReplyTo("replies"))
		a.run(t, globex, "c-8", commandsJob{-1})
		page, err := admin.List(t.Context(), commandadmin.Query{Tenant: "acme"})
		if err != nil || len(page.Commands) != 1 || page.Commands[0].ID != op.ID || page.Commands[0].Target != "c-8" || page.Commands[0].Tenant != "acme" {
			t.Errorf("listed %+v, %v, want only %s", page, err, op.ID)
		}
		_, err = admin.Retry(t.Context(), op.ID, "ops", "")
		livetest.Check(t, err)
		a.await(t, acme, op.ID)
		for range 3 {
			if c := <-seen; c.Target != "c-8" {
				t.Errorf("got the target %q, want c-8", c.Target)
			}
		}
		if err := admin.SettleRequests(t.Context()); err != nil || !strings.Contains(a.work(t, "acme"), "failed commands: 1") {
			t.Errorf("got %v, with the work %q", err, a.work(t, "acme"))
		}
		livetest.Until(t, a.pool, "the replies have the tenant", `SELECT count(*) = 2 FROM daybook.outbox WHERE topic = 'replies' AND key = 'c-acme/8' AND flags = 1 << 24`)
	})
	t.Run("purge", func(t *testing.T) {
		a.run(t, globex, "last", apptest.Place{Cents: 1}) // in a deletion, a tombstone keeps the end of the log
		a.setState(t, "acme", tenancy.Deleting)
		livetest.Exec(t, a.pool, `SELECT daybook.purge_tenant_commands('acme')`)
		for _, table := range []string{"outbox", "operations", "outcomes", "failed_commands"} {
			livetest.Until(t, a.pool, table+" keeps only globex", fmt.Sprintf(`SELECT bool_and(x::text LIKE '%%globex%%') FROM daybook.%s x`, table))
		}
		if n := livetest.QueryValue[int](t, a.pool, `SELECT count(*) FROM daybook.command_actions`); n != 0 || a.work(t, "acme") != "" {
			t.Errorf("%d actions and the work %q remain", n, a.work(t, "acme"))
		}
		if op := a.run(t, globex, "after", apptest.Place{Cents: 1}); op.State != bus.OperationDone {
			t.Errorf("got %+v after the purge, want done", op)
		}
	})
}

// commandsGate is a handler that waits for a permit, and records the jobs that have started.
type commandsGate struct {
	permits chan struct{}
	mu      sync.Mutex
	started []int
}

func newCommandsGate() *commandsGate { return &commandsGate{permits: make(chan struct{})} }

func (g *commandsGate) handle(ctx context.Context, n int) error {
	g.mu.Lock()
	g.started = append(g.started, n)
	g.mu.Unlock()
	select {
	case <-g.permits:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (g *commandsGate) jobs() []int {
	g.mu.Lock()
	defer g.mu.Unlock()
	return slices.Clone(g.started)
}

func (g *commandsGate) reach(t *testing.T, n int) {
	t.Helper()
	livetest.Eventually(t, fmt.Sprint(n, " jobs start"), func() bool { return len(g.jobs()) >= n })
	if got := len(g.jobs()); got != n {
		t.Fatalf("%d jobs have started, want %d", got, n)
	}
}

// wantOrdered checks that each of n jobs ran once, and that those of a target ran in order.
func (g *commandsGate) wantOrdered(t *testing.T, n, targets int) {
	t.Helper()
	g.reach(t, n)
	done := make([]int, targets)
	for _, job := range g.jobs() {
		if want := done[job%targets]*targets + job%targets; job != want {
			t.Fatalf("job %d ran instead of %d", job, want)
		}
		done[job%targets]++
	}
}

func commandsSpread(targets int) func(int) string {
	return func(i int) string { return fmt.Sprint("t", i%targets) }
}

func TestQueuedCommandsAreSharedFairly(t *testing.T) {
	t.Parallel()
	a := newCommandsApp(t)
	flood, second := newCommandsGate(), newCommandsGate()
	a.jobs(t, a.tenant(t, "flood", flood.handle), 600, commandsSpread(200))
	flood.reach(t, 4) // alone, it gets all workers

	quiet := a.tenant(t, "quiet", func(context.Context, int) error { return nil })
	a.jobs(t, a.tenant(t, "second", second.handle), 100, func(int) string { return "" })
	if op := a.run(t, quiet, "t1", commandsJob{}); op.State != bus.OperationDone {
		t.Fatalf("got %+v while all workers are busy, want done", op)
	}
	flood.reach(t, 4)

	// The second tenant has a spare worker. It now gets each worker that returns, up to half of them. They return one at a
	// time, because a free worker does not wait while the tenant's next command is being claimed.
	second.reach(t, 1)
	flood.permits <- struct{}{}
	second.reach(t, 2)
	flood.permits <- struct{}{}
	flood.reach(t, 4)
	close(flood.permits)
	flood.wantOrdered(t, 600, 200)
	close(second.permits)
	second.wantOrdered(t, 100, 100)
}

func TestPausedTenantsCommandsWait(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	a := newCommandsApp(t)
	quiet := a.tenant(t, "quiet", func(context.Context, int) error { return nil })
	paused, gone := newCommandsGate(), newCommandsGate()
	acme := a.tenant(t, "acme", paused.handle)
	a.jobs(t, acme, 60, commandsSpread(20))
	paused.reach(t, 4)
	a.jobs(t, a.tenant(t, "gone", gone.handle), 30, commandsSpread(1))
	writer := make(chan struct{})
	writes := a.tenant(t, "writer", func(ctx context.Context, _ int) error {
		<-writer
		_, err := a.Send(ctx, "1", apptest.Place{Cents: 1}, bus.WithKey("k"))
		return err
	})
	id, err := a.Enqueue(writes, "", commandsJob{}, bus.InScope("s"))
	livetest.Check(t, err)
	livetest.Until(t, a.pool, "the writer runs", `SELECT state = 'running' FROM daybook.operations WHERE id = $1`, id)

	a.setState(t, "gone", tenancy.Deleting)
	a.setState(t, "writer", tenancy.Suspended)
	livetest.Check(t, a.Tenants().Suspend(t.Context(), "acme", "ops", "unpaid"))
	livetest.Exec(t, a.pool, `SELECT daybook.purge_tenant_commands('gone')`)
	before := len(gone.jobs())
	close(paused.permits)
	close(gone.permits)
	close(writer)
	if op := a.run(t, quiet, "t1", commandsJob{}); op.State != bus.OperationDone {
		t.Fatalf("got %+v beside paused tenants, want done", op)
	}
	livetest.Eventually(t, "the running commands finish", func() bool { return strings.HasPrefix(a.work(t, "acme"), "queued commands: 56 ") })
	paused.reach(t, 4)

	livetest.Check(t, a.Tenants().Resume(t.Context(), "writer", "ops", "paid"))
	if op := a.await(t, writes, id); op.State != bus.OperationDone { // it has only one attempt
		t.Errorf("got %+v after the pause, want done", op)
	}
	a.setState(t, "acme", tenancy.Draining)
	paused.wantOrdered(t, 60, 20)
	livetest.Until(t, a.pool, "the checkpoint passes all commands",
		`SELECT floor >= (SELECT max(first_position) FROM daybook.outbox) FROM daybook.segments WHERE consumer = 'commands'`)
	gone.reach(t, before)
	if n := livetest.QueryValue[int](t, a.pool, `SELECT count(*) FROM daybook.operations WHERE scope LIKE 'gone/%'`); n != 0 {
		t.Errorf("the deleted tenant has %d operations", n)
	}
}

func TestPauseThatEndsBeforeTheHandlerUsesNoAttempt(t *testing.T) {
	t.Parallel()
	a, calls := newCommandsApp(t), new(atomic.Int64)
	acme := a.tenant(t, "acme", func(_ context.Context, refusals int) error {
		if calls.Add(1) <= int64(refusals) {
			return tenancy.Suspended.Refusal("acme")
		}
		return nil
	})
	if op := a.run(t, acme, "t", commandsJob{1}); op.State != bus.OperationDone {
		t.Errorf("got %+v after one refusal, want done", op)
	}
	if op := a.run(t, acme, "t", commandsJob{100}); op.State != bus.OperationFailed {
		t.Errorf("got %+v after endless refusals, want failed", op)
	}
}

func TestLongSuspensionReleasesTheCheckpoint(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	a, gate := newCommandsApp(t), newCommandsGate()
	close(gate.permits)
	acme := a.tenant(t, "acme", gate.handle)
	var last int64
	livetest.Check(t, pgx.BeginFunc(acme, a.pool, func(tx pgx.Tx) error {
		for i := range 30 {
			_, err := a.WithTx(tx).Enqueue(acme, commandsSpread(3)(i), commandsJob{i})
			livetest.Check(t, err)
		}
		livetest.Exec(t, tx, `UPDATE daybook.outbox SET recorded_at = now() - interval '2 hours'`)
		livetest.Exec(t, tx, `UPDATE daybook.tenants SET state = 'suspended'`)
		last = livetest.QueryValue[int64](t, tx, `SELECT max(first_position) FROM daybook.outbox`)
		return nil
	}))
	livetest.Until(t, a.pool, "the checkpoint passes the waiting commands", `SELECT floor >= $1 FROM daybook.segments WHERE consumer = 'commands'`, last)
	gate.reach(t, 0)
	livetest.Check(t, a.Tenants().Resume(t.Context(), "acme", "ops", "paid"))
	gate.wantOrdered(t, 30, 3)
}
