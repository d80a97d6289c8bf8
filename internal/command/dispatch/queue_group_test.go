package dispatch

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/store/tenantsql"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// groupedQueue is a Queue whose calls a test can gather in one group. It is the tracer of its own pool.
type groupedQueue struct {
	*Queue
	t     *testing.T
	pool  *pgxpool.Pool
	trips atomic.Int64
	gate  sync.RWMutex // locked while a group gathers
}

type (
	// callerMark is in the context of each caller, and so not in that of a group.
	callerMark struct{}
	// fillerMark has a function to call when the call waits at the gate.
	fillerMark struct{}
)

func newGroupedQueue(t *testing.T, db *pgxpool.Pool, change func(*pgxpool.Config)) *groupedQueue {
	g := &groupedQueue{t: t}
	cfg := db.Config()
	cfg.MaxConns = 4
	cfg.ConnConfig.Tracer = g
	if change != nil {
		change(cfg)
	}
	g.pool = livetest.Connect(t, cfg)
	var err error
	g.Queue, err = NewQueue(g.pool, QueueConfig{})
	livetest.Check(t, err)
	return g
}

func (g *groupedQueue) passGate() {
	g.gate.RLock()
	defer g.gate.RUnlock()
}

func (g *groupedQueue) TraceAcquireStart(ctx context.Context, _ *pgxpool.Pool, _ pgxpool.TraceAcquireStartData) context.Context {
	if ctx.Value(callerMark{}) == nil {
		g.passGate()
	}
	return ctx
}

func (g *groupedQueue) TraceBatchStart(ctx context.Context, _ *pgx.Conn, _ pgx.TraceBatchStartData) context.Context {
	if arrive, ok := ctx.Value(fillerMark{}).(func()); ok {
		arrive()
		g.passGate()
	}
	g.trips.Add(1)
	return ctx
}

func (g *groupedQueue) TraceQueryStart(ctx context.Context, _ *pgx.Conn, _ pgx.TraceQueryStartData) context.Context {
	g.trips.Add(1)
	return ctx
}

func (*groupedQueue) TraceAcquireEnd(context.Context, *pgxpool.Pool, pgxpool.TraceAcquireEndData) {}
func (*groupedQueue) TraceBatchQuery(context.Context, *pgx.Conn, pgx.TraceBatchQueryData)         {}
func (*groupedQueue) TraceBatchEnd(context.Context, *pgx.Conn, pgx.TraceBatchEndData)             {}
func (*groupedQueue) TraceQueryEnd(context.Context, *pgx.Conn, pgx.TraceQueryEndData)             {}

func newCommand(data string) bus.Command {
	return bus.Command{ID: uuid.New(), Type: "test.grouped", Target: "target", ContentType: "text/plain", Data: []byte(data)}
}

// start calls Enqueue in the background.
func (g *groupedQueue) start(ctx context.Context, c bus.Command) <-chan error {
	result := make(chan error, 1)
	go func() {
		_, err := g.Enqueue(context.WithValue(ctx, callerMark{}, true), c)
		result <- err
	}()
	return result
}

// gather makes the following calls of join wait in one group, until commit is called.
func (g *groupedQueue) gather(ctx context.Context) (commit func()) {
	g.gate.Lock()
	var fillers []<-chan error
	for range 2 { // the calls that a queue runs alone
		arrived := make(chan struct{})
		fillers = append(fillers, g.start(context.WithValue(ctx, fillerMark{}, sync.OnceFunc(func() { close(arrived) })), newCommand("filler")))
		<-arrived
	}
	open := sync.OnceFunc(g.gate.Unlock)
	g.t.Cleanup(open)
	return func() {
		open()
		g.wantSuccess(fillers...)
	}
}

func (g *groupedQueue) join(ctx context.Context, c bus.Command) <-chan error {
	before := g.writer.Waiting()
	result := g.start(ctx, c)
	livetest.Eventually(g.t, "the call joins the group", func() bool { return g.writer.Waiting() > before })
	return result
}

func (g *groupedQueue) wantSuccess(results ...<-chan error) {
	g.t.Helper()
	for _, result := range results {
		livetest.Check(g.t, <-result)
	}
}

// wantStored checks that each command has n messages and n operations.
func (g *groupedQueue) wantStored(n int, commands ...bus.Command) {
	g.t.Helper()
	for _, c := range commands {
		for _, table := range []string{"outbox", "operations"} {
			if got := livetest.QueryValue[int](g.t, g.pool, "SELECT count(*) FROM daybook."+table+" WHERE id = $1::uuid", c.ID.String()); got != n {
				g.t.Errorf("command %.20q has %d rows in %s, want %d", c.Data, got, table, n)
			}
		}
	}
}

// The test is not parallel, because it counts goroutines.
func TestEnqueueSharesCommits(t *testing.T) {
	db := pgtest.New(t)
	g := newGroupedQueue(t, db, nil)
	ctx := t.Context()
	first := newCommand("first")
	g.wantSuccess(g.start(ctx, first))
	defer livetest.Goroutines(t)()
	run := func(name string, test func(*testing.T)) {
		t.Run(name, func(t *testing.T) {
			g.t = t
			test(t)
		})
	}

	run("a lone call takes one round trip", func(t *testing.T) {
		before := g.trips.Load()
		g.wantSuccess(g.start(ctx, newCommand("lone")))
		if n := g.trips.Load() - before; n != 1 {
			t.Errorf("got %d round trips, want 1", n)
		}
	})

	run("each member has its own result", func(t *testing.T) {
		reused := newCommand("original")
		g.wantSuccess(g.start(ctx, reused))
		reused.Data = []byte("different")
		commit := g.gather(ctx)
		ann := newCommand("ann")
		bob := newCommand("bob")
		results := []<-chan error{
			g.join(eventstore.WithMetadata(ctx, eventstore.Metadata{Actor: "ann"}), ann),
			g.join(ctx, first),
			g.join(eventstore.WithMetadata(ctx, eventstore.Metadata{Actor: "bob"}), bob),
		}
		refused := g.join(ctx, reused)
		cancelled := newCommand("cancelled")
		cancellable, cancel := context.WithCancel(ctx)
		gaveUp := g.join(cancellable, cancelled)
		cancel()
		if err := <-gaveUp; !errors.Is(err, context.Canceled) || errors.Is(err, eventstore.ErrUnconfirmed) {
			t.Errorf("cancelled call: got %v, want only Canceled", err)
		}
		invalid := newCommand("invalid")
		invalid.Type = ""
		if err := <-g.start(ctx, invalid); !errors.Is(err, eventstore.ErrInvalid) {
			t.Errorf("invalid command: got %v, want ErrInvalid", err)
		}
		huge := newCommand(strings.Repeat("h", 1<<20))
		g.wantSuccess(g.start(ctx, huge)) // it does not join
		commit()
		g.wantSuccess(results...)
		if err := <-refused; !errors.Is(err, eventstore.ErrReusedKey) {
			t.Errorf("different command: got %v, want ErrReusedKey", err)
		}
		g.wantStored(1, ann, bob, first, reused, huge)
		g.wantStored(0, cancelled, invalid)
		const commitsSQL = `SELECT count(DISTINCT xmin::text) || ' ' || count(*) FROM daybook.outbox WHERE convert_to(actor, 'UTF8') = data`
		if got := livetest.QueryValue[string](t, db, commitsSQL); got != "1 2" {
			t.Errorf("got commits and commands with their own actors %q, want 1 and 2", got)
		}
	})

	run("a locked ID holds up only its own call", func(t *testing.T) {
		locked := newCommand("locked")
		tx, err := db.Begin(ctx)
		livetest.Check(t, err)
		defer tx.Rollback(ctx)
		livetest.Exec(t, tx, "INSERT INTO daybook.operations (id, type) VALUES ($1, 'test.grouped')", locked.ID)
		commit := g.gather(ctx)
		waiting := g.join(ctx, locked)
		other := newCommand("other")
		result := g.join(ctx, other)
		commit()
		g.wantSuccess(result)
		livetest.Until(t, db, "the call waits for longer than the brief timeout", `
SELECT EXISTS (SELECT FROM pg_stat_activity
                WHERE datname = current_database() AND wait_event = 'transactionid' AND query_start < now() - interval '40 ms')`)
		const registeredSQL = `
SELECT count(*) FROM pg_locks l JOIN pg_stat_activity a USING (pid)
 WHERE a.datname = current_database() AND a.wait_event = 'transactionid' AND l.locktype = 'advisory'`
		if n := livetest.QueryValue[int](t, db, registeredSQL); n != 0 {
			t.Error("the waiting call holds back the safe head")
		}
		livetest.Check(t, tx.Rollback(ctx))
		g.wantSuccess(waiting)
		g.wantStored(1, locked, other)
	})

	run("each caller's commands stay in order", func(t *testing.T) {
		var callers sync.WaitGroup
		for caller := range 8 {
			callers.Go(func() {
				for n := range 10 {
					c := newCommand(fmt.Sprint(n))
					c.Target = fmt.Sprint("caller-", caller)
					if err := <-g.start(ctx, c); err != nil {
						t.Error(err)
					}
				}
			})
		}
		callers.Wait()
		const orderSQL = `
SELECT string_agg(convert_from(data, 'UTF8'), '' ORDER BY first_position) FROM daybook.outbox WHERE key LIKE 'caller-%' GROUP BY key`
		got := livetest.QueryColumn[string](t, db, orderSQL)
		if strings.Join(got, "") != strings.Repeat("0123456789", 8) {
			t.Errorf("got %q, want 0 to 9 for each of 8 callers", got)
		}
	})

	run("a missing range is an outage for each member", func(t *testing.T) {
		livetest.Exec(t, db, `
CREATE FUNCTION refuse() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE check_violation; END $$;
CREATE TRIGGER refuse BEFORE INSERT ON daybook.outbox FOR EACH ROW WHEN (NEW.data = 'late') EXECUTE FUNCTION refuse()`)
		commit := g.gather(ctx)
		late := newCommand("late")
		results := []<-chan error{g.join(ctx, late), g.join(ctx, newCommand("late"))}
		commit()
		for _, result := range results {
			if err := <-result; !errors.Is(err, eventstore.ErrUnavailable) || errors.Is(err, eventstore.ErrUnconfirmed) {
				t.Errorf("got %v, want only ErrUnavailable", err)
			}
		}
		g.wantStored(0, late)
	})

	run("a connection that is lost in the commit leaves each member unconfirmed", func(t *testing.T) {
		livetest.Exec(t, db, `
CREATE FUNCTION disconnect() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN PERFORM pg_terminate_backend(pg_backend_pid()); RETURN NULL; END $$;
CREATE CONSTRAINT TRIGGER disconnect AFTER INSERT ON daybook.operations INITIALLY DEFERRED
  FOR EACH ROW WHEN (NEW.type = 'test.fatal') EXECUTE FUNCTION disconnect()`)
		commit := g.gather(ctx)
		fatal := newCommand("fatal")
		fatal.Type = "test.fatal"
		other := newCommand("other")
		results := []<-chan error{g.join(ctx, fatal), g.join(ctx, other)}
		commit()
		for _, result := range results {
			if err := <-result; !errors.Is(err, eventstore.ErrUnconfirmed) {
				t.Errorf("got %v, want ErrUnconfirmed", err)
			}
		}
		g.wantSuccess(g.start(ctx, other))
		g.wantStored(1, other)
	})
}

func TestRefusedTenantFailsNoOtherEnqueue(t *testing.T) {
	t.Parallel()
	db := pgtest.New(t)
	_, err := tenantsql.Enable(t.Context(), db, "daybook")
	livetest.Check(t, err)
	tenants := tenantsql.Table{DB: db, Schema: "daybook"}
	for name, state := range map[string]tenancy.State{"a": tenancy.Active, "b": tenancy.Active, "refused": tenancy.Suspended} {
		_, err := tenants.Change(t.Context(), name, tenantsql.Change{From: []tenancy.State{tenancy.Unknown}, To: state})
		livetest.Check(t, err)
	}
	g := newGroupedQueue(t, db, nil)
	for _, withRefused := range []bool{false, true} {
		commit := g.gather(tenancy.With(t.Context(), "a"))
		same := newCommand("same ID")
		served := []<-chan error{g.join(tenancy.With(t.Context(), "a"), same), g.join(tenancy.With(t.Context(), "b"), same)}
		if !withRefused {
			commit()
			g.wantSuccess(served...)
			continue
		}
		// Only the database refuses a worker, as it does a caller whose process has not yet seen the suspension.
		refused := g.join(tenancy.AsWorker(t.Context(), "refused"), same)
		commit()
		g.wantSuccess(served...)
		if err := <-refused; !errors.Is(err, eventstore.ErrTenantSuspended) {
			t.Errorf("got %v, want ErrTenantSuspended", err)
		}
	}
	const keysSQL = `SELECT string_agg(key, ' ' ORDER BY key) FROM daybook.outbox JOIN daybook.operations USING (id) WHERE data = 'same ID'`
	a := tenancy.Key("a", "target")
	b := tenancy.Key("b", "target")
	if got, want := livetest.QueryValue[string](t, db, keysSQL), strings.Join([]string{a, a, b, b}, " "); got != want {
		t.Errorf("got keys %q, want %q", got, want)
	}
}

func TestEnqueueSharesCommitsWithAnySessionSettings(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	db := pgtest.New(t)
	modes := []pgx.QueryExecMode{
		pgx.QueryExecModeCacheStatement, pgx.QueryExecModeCacheDescribe, pgx.QueryExecModeDescribeExec,
		pgx.QueryExecModeExec, pgx.QueryExecModeSimpleProtocol,
	}
	for _, mode := range modes {
		t.Run(mode.String(), func(t *testing.T) {
			g := newGroupedQueue(t, db, func(cfg *pgxpool.Config) {
				cfg.ConnConfig.DefaultQueryExecMode = mode
				cfg.ConnConfig.RuntimeParams["default_transaction_isolation"] = "serializable"
				cfg.ConnConfig.RuntimeParams["default_transaction_read_only"] = "on"
			})
			timed := newCommand("\x00'\\")
			timed.Deadline = time.Date(2100, 1, 2, 3, 4, 5, 6000, time.UTC)
			plain := newCommand("plain")
			commit := g.gather(t.Context())
			results := []<-chan error{g.join(t.Context(), plain), g.join(t.Context(), timed)}
			commit()
			g.wantSuccess(results...)
			g.wantSuccess(g.start(t.Context(), timed))
			g.wantStored(1, plain, timed)
			deadlines := livetest.QueryColumn[*time.Time](t, db, "SELECT deadline FROM daybook.operations WHERE id IN ($1, $2) ORDER BY 1", plain.ID, timed.ID)
			if deadlines[0] == nil || !deadlines[0].Equal(timed.Deadline) || deadlines[1] != nil {
				t.Errorf("got deadlines %v, want %v and none", deadlines, timed.Deadline)
			}
		})
	}
}

func TestPoolHookSeesTheContextOfEachEnqueue(t *testing.T) {
	t.Parallel()
	g := newGroupedQueue(t, pgtest.New(t), func(cfg *pgxpool.Config) {
		cfg.PrepareConn = func(context.Context, *pgx.Conn) (bool, error) { return true, nil }
	})
	commit := g.gather(t.Context())
	defer commit()
	g.wantSuccess(g.start(t.Context(), newCommand("alone"))) // a group would wait at the gate
}
