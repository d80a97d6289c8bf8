package projection

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/projection/versions"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

const (
	createRevenue = "CREATE TABLE IF NOT EXISTS revenue (id text PRIMARY KEY, cents bigint);"
	addRevenue    = "INSERT INTO revenue AS r VALUES ($1, $2) ON CONFLICT (id) DO UPDATE SET cents = r.cents + excluded.cents"
)

// revenueBy returns a projection that executes the SQL in write with the stream ID and amount of each event.
func revenueBy(version int, setup, write string, tables ...string) Projection {
	p := Projection{Name: "revenue", Version: version, ForeignTables: true, Events: testEvents, Tables: tables, Handlers: []Handler{
		Handle(func(ctx context.Context, tx pgx.Tx, e Event[added]) error {
			_, err := tx.Exec(ctx, write, e.Stream.ID, e.Payload.N)
			return err
		}),
	}}
	if setup != "" {
		p.Setup = func(ctx context.Context, tx pgx.Tx) error {
			_, err := tx.Exec(ctx, setup)
			return err
		}
	}
	return p
}

// newRevenueFixture starts v1 and waits until it shows a revenue of 30.
func newRevenueFixture(t *testing.T, v1 Projection) *fixture {
	w := newFixture(t, v1)
	w.append("a", added{10})
	token := w.append("b", added{20})
	w.start(w.runner(Config{}, v1))
	w.wait(token, v1)
	return w
}

func (w *fixture) wantRevenue(table string, want int64) {
	w.t.Helper()
	if got := queryValue[int64](w, "SELECT coalesce(sum(cents), 0)::bigint FROM "+table); got != want {
		w.t.Fatalf("the revenue in %s is %d, want %d", table, got, want)
	}
}

// revenueOutcome waits until a version is active or stopped, and returns the reason for a stop.
func (w *fixture) revenueOutcome(version int) string {
	w.t.Helper()
	var b versions.Build
	livetest.Eventually(w.t, "the version becomes active or stops", func() bool {
		builds, err := versions.List(w.t.Context(), w.pool, "daybook", "revenue")
		livetest.Check(w.t, err)
		b, _ = versions.Find(builds, version)
		return b.Role == versions.Active || b.State == "stopped"
	}, func() string { return fmt.Sprintf("%+v", b) })
	return b.Reason
}

func (w *fixture) deployRevenue(p Projection) {
	w.t.Helper()
	w.install(p)
	w.start(w.runner(Config{}, p))
	if reason := w.revenueOutcome(p.Version); reason != "" {
		w.t.Fatal(reason)
	}
}

func TestRaisingVersionNeverDoublesRevenue(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	for name, v2 := range map[string]Projection{
		"same Setup":      revenueBy(2, createRevenue, addRevenue),
		"no Setup":        revenueBy(2, "", addRevenue),
		"duplicate keys":  revenueBy(2, createRevenue, "INSERT INTO revenue VALUES ($1, $2)"),
		"migrated rows":   revenueBy(2, "ALTER TABLE revenue ADD currency text; UPDATE revenue SET currency = 'EUR'", addRevenue),
		"another table":   revenueBy(2, "CREATE TABLE refunds ()", addRevenue),
		"qualified write": revenueBy(2, createRevenue, strings.Replace(addRevenue, "revenue", "public.revenue", 1), "revenue"),
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			v1 := revenueBy(1, createRevenue, addRevenue)
			w := newRevenueFixture(t, v1)
			w.install(v2)
			w.start(w.runner(Config{}, v2))
			if reason := w.revenueOutcome(2); !strings.Contains(reason, `"public"."revenue"`) || !strings.Contains(reason, "in Setup") {
				t.Errorf("version 2 must stop with the table and the remedy, got %q", reason)
			}
			w.wait(w.append("a", added{5}), v1)
			w.wantRevenue("revenue", 35)
		})
	}
}

// If there are no events to replay, a shared table is detected only at the first live event.
func TestRetiredHandlerNeverDoublesRevenue(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	for name, tables := range map[string][]string{"with Tables": {"refunds"}, "without Tables": nil} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := newFixture(t)
			w.deployRevenue(revenueBy(1, createRevenue, addRevenue))
			v2 := revenueBy(2, "CREATE TABLE refunds ()", addRevenue, tables...)
			w.deployRevenue(v2)
			w.wait(w.append("a", added{5}), v2)
			if state := queryValue[string](w, "SELECT state FROM daybook.consumers WHERE consumer = 'revenue' AND version = 1"); state != "paused" {
				t.Errorf("version 1 is %s, and could add the event again", state)
			}
			w.wantRevenue("revenue", 5)
		})
	}
}

func TestSetupThatClearsOrCreatesTablesKeepsWorking(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	const partitioned = `CREATE TABLE revenue (id text PRIMARY KEY, cents bigint) PARTITION BY LIST (id); CREATE TABLE rest PARTITION OF revenue DEFAULT`
	second := strings.ReplaceAll(createRevenue, "revenue", "revenue_v2")
	for name, c := range map[string]struct {
		first, setup, table string
		overwrites          bool
	}{
		"truncate":           {createRevenue, createRevenue + "TRUNCATE revenue", "revenue", true},
		"delete and seed":    {createRevenue, "DELETE FROM revenue; INSERT INTO revenue VALUES ('a', 0)", "revenue", true},
		"set to zero":        {createRevenue, "UPDATE revenue SET cents = 0", "revenue", true},
		"drop and create":    {createRevenue, "DROP TABLE revenue;" + createRevenue, "revenue", true},
		"partitioned":        {partitioned, "DELETE FROM revenue", "revenue", true},
		"new table":          {createRevenue, second, "revenue_v2", false},
		"external migration": {createRevenue + second, "", "revenue_v2", true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := newRevenueFixture(t, revenueBy(1, c.first, addRevenue))
			v2 := revenueBy(2, c.setup, strings.Replace(addRevenue, "revenue", c.table, 1))
			w.install(v2)
			w.append("a", added{1}) // only the old worker is running
			w.deployRevenue(v2)
			w.wait(w.append("a", added{4}), v2)
			w.wantRevenue(c.table, 35)
			if got := queryValue[bool](w, "SELECT overwritten FROM daybook.projection_versions WHERE version = 1"); got != c.overwrites {
				t.Errorf("version 1 is overwritten: %v, want %v", got, c.overwrites)
			}
		})
	}
}

func TestInstallRefusesUnsafeHandlerTables(t *testing.T) {
	t.Parallel()
	w := newRevenueFixture(t, revenueBy(1, createRevenue, addRevenue))
	w.install(counts("taken"))
	for want, p := range map[string]Projection{
		"deletes only some rows": revenueBy(2, "DELETE FROM revenue WHERE id = 'a'", addRevenue),
		"without a schema name":  revenueBy(2, "CREATE TABLE readmodels.revenue ()", addRevenue, "revenue"),
		"the name is taken":      revenueBy(2, "CREATE TABLE taken ()", addRevenue, "taken"),
		"field Setup: is nil":    revenueBy(2, "", addRevenue, "revenue"),
		"listed twice":           revenueBy(2, createRevenue, addRevenue, "revenue", "revenue"),
		`"public.revenue": want`: revenueBy(2, createRevenue, addRevenue, "public.revenue"),
	} {
		if err := Install(t.Context(), w.pool, p); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want an error with %q", err, want)
		}
	}
	w.wantRevenue("revenue", 30)
}

// Version 2 replaces a shared table by declaring Tables, the usual remedy for a stopped version. Version 3 changes a
// column's type but runs the same SQL.
func TestHandlerTablesReplaceASharedTable(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	shared := strings.NewReplacer("revenue", "readmodels.revenue").Replace
	w := newRevenueFixture(t, revenueBy(1, shared(createRevenue), shared(addRevenue)))
	for i, column := range []string{"smallint", "bigint"} {
		p := revenueBy(2+i, strings.Replace(createRevenue, "bigint", column, 1), addRevenue, "revenue")
		w.install(p)
		w.wantRevenue("readmodels.revenue", int64(30+i))
		w.deployRevenue(p)
		w.wait(w.append("a", added{1 + int64(i)*100_000}), p)
	}
	clearing := revenueBy(4, createRevenue+"DELETE FROM readmodels.revenue", addRevenue, "revenue")
	if err := Install(t.Context(), w.pool, clearing); err == nil || !strings.Contains(err.Error(), "belongs to version 3") {
		t.Errorf("a Setup that clears the active version: got %v, want an error that names version 3", err)
	}
	w.wantRevenue("readmodels.revenue", 100_032)
}

func TestHandlerTablesAreGrantedToWorkers(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newFixture(t)
	worker := openFixture(t, livetest.RuntimeRole(t, w.pool, "daybook"))
	p := revenueBy(1, "CREATE TABLE revenue (id text PRIMARY KEY, cents bigint, n serial)", addRevenue, "revenue")
	w.install(p)
	livetest.Check(t, worker.runner(Config{}, p).catchUp(t.Context(), w.append("a", added{7})))
	w.wantRevenue("readmodels.revenue", 7)
}

func TestInlineHandlerTablesRestoreTheSearchPath(t *testing.T) {
	t.Parallel()
	p := revenueBy(1, createRevenue, addRevenue, "revenue")
	p.Inline = true
	w := newFixture(t, p)
	before := queryValue[string](w, "SHOW search_path")
	var cfg pgstore.Config
	cfg.Inline = livetest.InlineFunc(func(ctx context.Context, tx pgx.Tx, events []eventstore.RecordedEvent) error {
		if err := ForStore(p).Apply(ctx, tx, events); err != nil {
			return err
		}
		if after := livetest.QueryValue[string](t, tx, "SHOW search_path"); after != before {
			t.Errorf("search_path is %s, want %s", after, before)
		}
		return nil
	})
	w.store = livetest.Store(t, w.pool, cfg)
	w.append("a", added{7})
	w.wantRevenue("readmodels.revenue", 7)
}

func TestHandlerRebuildUnderTheRuntimeRole(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newFixture(t)
	worker := openFixture(t, livetest.RuntimeRole(t, w.pool, "daybook"))
	p := revenueBy(1, createRevenue, addRevenue, "revenue")
	w.install(p)
	w.exec("ALTER TABLE revenue_v1.revenue ADD CONSTRAINT small CHECK (cents < 100)")
	w.append("parked", added{100})
	worker.start(worker.runner(Config{Attempts: 1}, p))
	w.wait(w.append("a", added{7}), p)
	w.wantRevenue("readmodels.revenue", 7)
	w.exec("ALTER TABLE revenue_v1.revenue DROP CONSTRAINT small") // the rebuild would copy the constraint
	livetest.Check(t, versions.Rebuild(t.Context(), worker.pool, "daybook", "revenue"))
	w.install(p) // the worker may not run Setup
	livetest.Until(t, w.pool, "the parked event is applied", "SELECT bool_and(version = 1 AND state = 'applied') FROM daybook.letters")
	w.wantRevenue("readmodels.revenue", 107)
}
