package projection

import (
	"cmp"
	"context"
	"flag"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
	"golang.org/x/sync/errgroup"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgserver"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/outbox"
	"github.com/daybook-go/daybook/projection/admin"
)

var drillSeed = flag.Uint64("rebuild.seed", 0, "seed of the crash points in TestReadersSeeOnlyCompleteVersions; 0 picks one")

const (
	drillRole    = "rebuild drill"
	drillKeys    = 8  // streams "0" to "7"; writers leave "0" alone
	drillHistory = 20 // events per stream before the readers start
)

var drillNames = []string{"drill_view", "drill_handler"}

// drillRow reveals a lost or duplicated event: after n events, Sum is 1 + 2 + ... + n.
type drillRow struct {
	Events, Sum int64
	Version     int  // of the projection that wrote the row
	Marked      bool // set by the test, cleared only by a rebuild
}

func drillView(version int) View[string, drillRow] {
	return View[string, drillRow]{Name: "drill_view", Version: version, Events: testEvents, Segments: version,
		Folds: []Fold[string, drillRow]{On(ByStream, func(r drillRow, e Event[added]) drillRow {
			return drillRow{Events: r.Events + 1, Sum: r.Sum + int64(e.Version), Version: version}
		})}}
}

// drillHandler keeps the same rows as drillView. For each event it emits one message and one event.
func drillHandler(version int, store *postgres.Store) Projection {
	return Projection{Name: "drill_handler", Version: version, Events: testEvents, Tables: []string{"drill_handler"},
		Setup: func(ctx context.Context, tx pgx.Tx) error {
			_, err := tx.Exec(ctx, "CREATE TABLE drill_handler (key text PRIMARY KEY, events bigint, sum bigint, version int, marked bool)")
			return err
		},
		Handlers: []Handler{Handle(func(ctx context.Context, tx pgx.Tx, e Event[added]) error {
			Queue(ctx, `INSERT INTO drill_handler AS r VALUES ($1, 1, $2, $3, false)
				ON CONFLICT (key) DO UPDATE SET events = r.events + 1, sum = r.sum + $2, version = $3`, e.Stream.ID, int64(e.Version), version)
			if err := outbox.Enqueue(ctx, tx, outbox.Message{Topic: "receipts", Type: "receipt", Key: e.ID.String()}); err != nil {
				return err
			}
			receipt, err := testEvents.Encode(other{})
			if err == nil {
				_, err = livetest.InTx(livetest.Engine(store), tx).Append(ctx, eventstore.To(stream(e.ID.String()), eventstore.AnyVersion, receipt))
			}
			return err
		})}}
}

// drillPoints makes the server report the steps of a switch to the worker that performs them.
const drillPoints = `
CREATE FUNCTION crash_point() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE NOTICE '%', TG_NAME; RETURN NULL; END $$;
CREATE CONSTRAINT TRIGGER held AFTER UPDATE ON daybook.segments INITIALLY DEFERRED
  FOR EACH ROW WHEN (NEW.owner = 'hold') EXECUTE FUNCTION crash_point();
CREATE TRIGGER switching AFTER UPDATE OF role OR DELETE ON daybook.projection_versions
  FOR EACH ROW EXECUTE FUNCTION crash_point();
CREATE CONSTRAINT TRIGGER switched AFTER UPDATE OF role OR DELETE ON daybook.projection_versions INITIALLY DEFERRED
  FOR EACH ROW EXECUTE FUNCTION crash_point()`

// drillWorker runs one runner for each version in c.Extra, as the replicas of a rolling deploy do.
func drillWorker(ctx context.Context, c livetest.Worker) error {
	reach := livetest.SignalAt(c.At)
	cfg := c.Pool.Config()
	cfg.ConnConfig.OnNotice = func(_ *pgconn.PgConn, n *pgconn.Notice) { reach(n.Message) }
	pool, err := pgxpool.NewWithConfig(ctx, cfg)
	if err != nil {
		return err
	}
	group, ctx := errgroup.WithContext(ctx)
	slog.SetLogLoggerLevel(slog.LevelError)
	for _, digit := range c.Extra {
		version := int(digit - '0')
		r, err := NewRunner(pool, c.Store.Log(), Config{Lease: c.Lease, BatchSize: c.BatchSize, probe: reach},
			drillView(version), drillHandler(version, c.Store.Public()))
		if err != nil {
			return err
		}
		group.Go(func() error { return r.Run(ctx) })
	}
	return group.Wait()
}

// Readers loop through rebuilds, a switch and a rollback while writers append. Each step is interrupted at a seeded
// point by killing the worker, PostgreSQL or both.
func TestReadersSeeOnlyCompleteVersions(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	seed := cmp.Or(*drillSeed, rand.Uint64())
	t.Logf("replay with -rebuild.seed %d", seed)
	server, pool := livetest.Server(t)
	d := &drill{fixture: openFixture(t, pool), server: server, ops: admin.New(pool, ""), random: rand.New(rand.NewPCG(seed, 0))}
	d.faults = d.random.IntN(3)
	d.install(drillView(1), drillHandler(1, d.store.Public()))
	d.exec(drillPoints)
	for i := range drillKeys * drillHistory {
		d.append(strconv.Itoa(i%drillKeys), added{})
	}
	d.startWorker("1", "")
	d.checkFinal(1)
	d.killWorker()

	ctx, cancel := context.WithCancel(t.Context())
	stop := func() { cancel(); d.loops.Wait() }
	defer stop()
	d.write(ctx)
	d.write(ctx)
	d.readSQL(ctx, "drill_view")
	d.readSQL(ctx, "drill_handler")
	d.readGo(ctx, 1)

	d.rebuild("1", 1)
	d.install(drillView(2), drillHandler(2, d.store.Public()))
	d.readGo(ctx, 2)
	for round := range testscale.N(5) {
		if round > 0 {
			d.request(func(ctx context.Context, name string) error { return d.ops.Switch(ctx, name, 2) })
		}
		d.step("switch", "12", 2)
		d.rebuild("2", 2) // version 1 falls behind meanwhile
		d.request(d.ops.Rollback)
		d.step("rollback", "12", 1)
	}
	stop()
	d.startWorker("1", "")
	d.checkFinal(1)
}

type drill struct {
	*fixture
	server *pgserver.Server
	ops    *admin.Projections
	random *rand.Rand
	faults int
	worker *livetest.Process

	loops     sync.WaitGroup
	successes []*atomic.Int64 // of each loop
	outage    atomic.Int64    // odd while PostgreSQL is down
	lastWrite atomic.Pointer[eventstore.AppendResult]
}

func (d *drill) startWorker(versions, at string) {
	d.worker = livetest.Spawn(d.t, livetest.Child{DB: d.pool, Role: drillRole, At: at, Options: "10s 25 " + versions})
}

// killWorker also expires the worker's leases, to save the wait.
func (d *drill) killWorker() {
	d.worker.Kill()
	d.worker.Wait()
	d.exec(`UPDATE daybook.segments SET expires_at = '-infinity' WHERE (consumer, version, segment) IN
		(SELECT consumer, version, segment FROM daybook.segments WHERE owner NOT IN ('', 'hold') FOR UPDATE SKIP LOCKED)`)
}

func (d *drill) killServer() {
	d.outage.Add(1)
	livetest.Check(d.t, d.server.Kill())
	livetest.Check(d.t, d.server.Restart(d.t.Context()))
	d.pool.Reset()
	d.outage.Add(1)
}

func (d *drill) request(operation func(ctx context.Context, name string) error) {
	d.t.Helper()
	for _, name := range drillNames {
		livetest.Check(d.t, operation(d.t.Context(), name))
	}
}

func (d *drill) rebuild(deployed string, active int) {
	for _, name := range drillNames {
		d.exec("UPDATE readmodels." + name + " SET marked = true WHERE key = '0'")
	}
	d.request(d.ops.Rebuild)
	d.step("rebuild", deployed, active)
}

// step lets a worker with the deployed versions finish the requested operation, despite one crash.
func (d *drill) step(operation, deployed string, active int) {
	point := []string{"applied", "committed", "held", "switching", "switched"}[d.random.IntN(5)]
	visits := 2 // every step switches two projections
	if point == "applied" || point == "committed" {
		visits = 12
	}
	at := fmt.Sprintf("%s:%d:stop", point, 1+d.random.IntN(visits))
	d.faults++
	victim := []string{"worker", "server", "server and worker"}[d.faults%3]
	d.t.Logf("%s: killing the %s at %s", operation, victim, at)
	d.startWorker(deployed, at)
	d.worker.WaitForLine("at " + point)
	if strings.Contains(victim, "server") {
		d.killServer()
	}
	if strings.Contains(victim, "worker") {
		d.killWorker()
		d.startWorker(deployed, "")
	} else {
		d.worker.Resume()
	}
	for _, name := range drillNames {
		d.await(operation+" of "+name, func() bool {
			return queryValue[bool](d.fixture, "SELECT version = $1 AND NOT marked FROM readmodels."+name+" WHERE key = '0'", active)
		})
	}
	for i, successes := range d.successes {
		before := successes.Load()
		d.await(fmt.Sprint("progress of loop ", i), func() bool { return successes.Load() > before+1 })
	}
	d.killWorker()
}

func (d *drill) await(what string, done func() bool) {
	d.t.Helper()
	status := func() string {
		all, err := d.ops.List(d.t.Context())
		return fmt.Sprintf("%+v %v", all, err)
	}
	livetest.Eventually(d.t, what, func() bool { return d.t.Failed() || done() }, status)
	if d.t.Failed() {
		d.t.Fatal(status())
	}
}

// loop repeats f until ctx ends. An error fails the test unless the call overlapped an outage.
func (d *drill) loop(ctx context.Context, name string, f func() error) {
	successes := new(atomic.Int64)
	d.successes = append(d.successes, successes)
	d.loops.Go(func() {
		for range time.Tick(30 * time.Millisecond) {
			outage := d.outage.Load()
			switch err := f(); {
			case ctx.Err() != nil || d.t.Failed():
				return
			case err == nil:
				successes.Add(1)
			case outage%2 == 0 && outage == d.outage.Load():
				d.t.Errorf("%s: %v", name, err)
			}
		}
	})
}

// write starts a writer. It regularly waits for the handler, whose backlog would grow without limit on a busy machine.
func (d *drill) write(ctx context.Context) {
	n, waiter := 0, NewWaiter(d.pool, WaiterConfig{})
	d.loop(ctx, "writer", func() error {
		n++
		id := strconv.Itoa(1 + n%(drillKeys-1))
		// A cancelled append could commit after the final check has begun.
		result, err := d.store.Append(d.t.Context(), eventstore.To(stream(id), eventstore.AnyVersion, encode(d.t, added{})...))
		if err != nil {
			return err
		}
		d.lastWrite.Store(&result)
		if n%40 == 0 {
			return waiter.WaitFor(ctx, result.Token, drillHandler(1, d.store.Public()))
		}
		return nil
	})
}

// checkComplete fails the test unless rows hold the whole history and come from one version, even during an outage.
func (d *drill) checkComplete(reader string, rows []drillRow) {
	complete := len(rows) == drillKeys
	for _, r := range rows {
		complete = complete && r.Events >= drillHistory && r.Sum == r.Events*(r.Events+1)/2 && r.Version == rows[0].Version
	}
	if !complete {
		d.t.Errorf("%s saw an incomplete version: %+v", reader, rows)
	}
}

func (d *drill) selectRows(ctx context.Context, name string) ([]drillRow, error) {
	rows, _ := d.pool.Query(ctx, "SELECT events, sum, version, marked FROM readmodels."+name+" ORDER BY key") // CollectRows returns the error
	return pgx.CollectRows(rows, pgx.RowToStructByPos[drillRow])
}

// readSQL starts a SQL reader, which also checks that rows never regress. A server crash is exempt, because views
// commit asynchronously.
func (d *drill) readSQL(ctx context.Context, name string) {
	var last []drillRow
	var lastOutage int64
	d.loop(ctx, "SQL reader of "+name, func() error {
		outage := d.outage.Load()
		rows, err := d.selectRows(ctx, name)
		if err != nil {
			return err
		}
		d.checkComplete("SQL reader of "+name, rows)
		for i := range min(len(last), len(rows)) {
			if rows[i].Events < last[i].Events && lastOutage == d.outage.Load() {
				err = fmt.Errorf("key %d went back from %+v to %+v", i, last[i], rows[i])
			}
		}
		last, lastOutage = rows, outage
		return err
	})
}

// readGo starts the readers of a program with this version: one without a token, and one with a token per projection.
func (d *drill) readGo(ctx context.Context, version int) {
	view, name := drillView(version), fmt.Sprint("Go reader of version ", version)
	d.loop(ctx, name, func() error {
		var rows []drillRow
		for row, err := range view.All(ctx, d.pool) {
			if err != nil {
				return err
			}
			rows = append(rows, row.State)
		}
		d.checkComplete(name, rows)
		return nil
	})
	d.readOwnWrites(ctx, name+" with a view token", func(key string, token eventstore.Token) (int64, error) {
		row, err := view.Get(ctx, d.pool, key, AtLeast(token))
		return row.Events, err
	})
	waiter := NewWaiter(d.pool, WaiterConfig{})
	d.readOwnWrites(ctx, name+" with a handler token", func(key string, token eventstore.Token) (events int64, err error) {
		if err = waiter.WaitFor(ctx, token, drillHandler(version, d.store.Public())); err == nil {
			err = d.pool.QueryRow(ctx, "SELECT events FROM readmodels.drill_handler WHERE key = $1", key).Scan(&events)
		}
		return events, err
	})
}

func (d *drill) readOwnWrites(ctx context.Context, name string, read func(key string, token eventstore.Token) (int64, error)) {
	d.await("the first write", func() bool { return d.lastWrite.Load() != nil })
	d.loop(ctx, name, func() error {
		write := d.lastWrite.Load()
		for id, version := range write.Versions {
			if events, err := read(id.ID, write.Token); err != nil || events < int64(version) {
				return cmp.Or(err, fmt.Errorf("key %s has %d events, want at least %d", id.ID, events, version))
			}
		}
		return nil
	})
}

// checkFinal compares the rows and the handler's effects with the log. No writer may be running.
func (d *drill) checkFinal(version int) {
	head, err := d.store.HeadToken(d.t.Context())
	livetest.Check(d.t, err)
	d.wait(head, drillView(version), drillHandler(version, d.store.Public()))
	want := livetest.QueryColumn[int64](d.t, d.pool, "SELECT count(*) FROM daybook.events WHERE type = 'test.added' GROUP BY stream_id ORDER BY stream_id")
	for _, name := range drillNames {
		rows, err := d.selectRows(d.t.Context(), name)
		livetest.Check(d.t, err)
		d.checkComplete(name, rows)
		for i, row := range rows {
			if row.Events != want[i] {
				d.t.Errorf("%s: key %d has %d events, want %d", name, i, row.Events, want[i])
			}
		}
	}
	for effect, causes := range map[string]string{
		"message": "SELECT key FROM daybook.outbox WHERE topic = 'receipts'",
		"event":   "SELECT right(stream_id, 36) FROM daybook.events WHERE type = 'test.other'",
	} {
		wrong := livetest.QueryColumn[string](d.t, d.pool, `SELECT format('%s for position %s', count(c.id), e.position)
			FROM daybook.events e LEFT JOIN (`+causes+`) c(id) ON c.id::uuid = e.id
			WHERE e.type = 'test.added' GROUP BY e.position HAVING count(c.id) <> 1 LIMIT 10`)
		if len(wrong) > 0 {
			d.t.Errorf("want one emitted %s per event, got %q", effect, wrong)
		}
	}
}
