package projection

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/projection/versions"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

type tallyRow struct{ Sum int64 }

// tallyView multiplies amounts by its version, so a sum shows which version computed it.
func tallyView(version int, before ...func(Event[added])) View[string, tallyRow] {
	return View[string, tallyRow]{Name: "tally", Version: version, Events: testEvents, Folds: []Fold[string, tallyRow]{
		On(ByStream, func(s tallyRow, e Event[added]) tallyRow {
			for _, f := range before {
				f(e)
			}
			return tallyRow{s.Sum + e.Payload.N*int64(version)}
		}),
	}}
}

// tallyHandlers is tallyView as a handler projection.
func tallyHandlers(version int) Projection {
	return Projection{
		Name: "tally", Version: version, Events: testEvents, Tables: []string{"tally"},
		Setup: func(ctx context.Context, tx pgx.Tx) error {
			_, err := tx.Exec(ctx, "CREATE TABLE tally (id serial PRIMARY KEY, key text, sum bigint CHECK (sum > 0))")
			return err
		},
		Handlers: []Handler{Handle(func(ctx context.Context, tx pgx.Tx, e Event[added]) error {
			_, err := tx.Exec(ctx, "INSERT INTO tally (key, sum) VALUES ($1, $2)", e.Stream.ID, e.Payload.N*int64(version))
			return err
		})},
	}
}

// deployment runs the projection "tally". Its owner installs it, and a role without DDL privileges runs it.
type deployment struct {
	*fixture
	owner *fixture
	stop  func()
}

// deployTally runs a first version, which has applied the amounts 1, 2 and 7.
func deployTally(t *testing.T, first Definition) deployment {
	t.Parallel()
	owner := newFixture(t, first)
	pool := livetest.RuntimeRole(t, owner.pool, "", tallyGrants(first)...)
	d := deployment{fixture: &fixture{t, pool, livetest.Store(t, pool, pgstore.Config{})}, owner: owner}
	d.append("a", added{1}, added{2})
	token := d.append("b", added{7})
	d.stop = d.run(first)
	d.wait(token, first)
	return d
}

func tallyGrants(first Definition) []string {
	schemas := "readmodels"
	if _, ok := first.(Projection); ok {
		schemas += ", tally_v1"
	}
	return []string{
		"GRANT USAGE ON SCHEMA " + schemas, "GRANT USAGE ON ALL SEQUENCES IN SCHEMA " + schemas,
		"GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA " + schemas,
	}
}

func (d deployment) run(p Definition) (stop func()) {
	return d.start(d.runner(Config{Lease: time.Second, Attempts: 1}, p))
}

func (d deployment) deploy(p Definition) (stop func()) {
	d.owner.install(p)
	return d.run(p)
}

const tallySQL = "SELECT coalesce(sum(sum), 0)::int FROM readmodels.tally"

// awaitSum polls the SQL view until its sum is want. It fails on any sum other than before or want.
func (d deployment) awaitSum(before, want int) {
	d.t.Helper()
	livetest.Eventually(d.t, fmt.Sprint("the sum is ", want), func() bool {
		got := queryValue[int](d.fixture, tallySQL)
		if got != before && got != want {
			d.t.Fatalf("SQL readers see %d, want %d or %d", got, before, want)
		}
		return got == want
	}, func() string { return fmt.Sprintf("%#v", d.storedBuilds()) })
}

func (d deployment) storedBuilds() []versions.Build {
	builds, err := versions.List(d.t.Context(), d.pool, "daybook", "tally")
	livetest.Check(d.t, err)
	return builds
}

func (d deployment) awaitProblem(problem string) {
	d.t.Helper()
	livetest.Eventually(d.t, "the problem is "+problem, func() bool {
		b, _ := versions.Pending(d.storedBuilds())
		return strings.Contains(b.Problem, problem)
	}, func() string { return fmt.Sprintf("%#v", d.storedBuilds()) })
}

func (d deployment) rebuild() {
	d.t.Helper()
	livetest.Check(d.t, versions.Rebuild(d.t.Context(), d.pool, "daybook", "tally"))
}

func (d deployment) hasSumIndex(table string) {
	d.t.Helper()
	if n := queryValue[int](d.owner, "SELECT count(*)::int FROM pg_index WHERE indrelid = $1::text::regclass AND pg_get_indexdef(indexrelid) LIKE '%(sum DESC)%'", table); n != 1 {
		d.t.Errorf("%s has %d indexes on sum, want 1", table, n)
	}
}

// oldSnapshot returns a function that reads the sum in a transaction that begins now.
func (d deployment) oldSnapshot() func() (int, error) {
	tx, err := d.owner.pool.BeginTx(d.t.Context(), pgx.TxOptions{IsoLevel: pgx.RepeatableRead})
	livetest.Check(d.t, err)
	d.t.Cleanup(func() { _ = tx.Rollback(context.Background()) })
	livetest.Exec(d.t, tx, "SELECT 1")
	return func() (sum int, err error) {
		err = tx.QueryRow(d.t.Context(), tallySQL).Scan(&sum)
		return sum, err
	}
}

func TestSwitchKeepsSQLReadersOnCompleteRows(t *testing.T) {
	testscale.Long(t)
	d := deployTally(t, tallyView(1))
	d.owner.exec("CREATE INDEX ON readmodels.tally_v1 (sum DESC) WHERE sum > 0")
	read := d.oldSnapshot()
	d.owner.install(tallyView(2))
	d.awaitSum(10, 10)
	d.run(tallyView(2))
	d.awaitSum(10, 20)
	d.hasSumIndex("readmodels.tally_v2")
	if sum, err := read(); !pgsql.Is(err, "DB008") {
		t.Errorf("a snapshot from before the build reads %d, %v, want DB008", sum, err)
	}
	d.owner.install(tallyView(1)) // an old replica restarts
	d.awaitSum(20, 20)
}

func TestSwitchBackWhenTheOldVersionIsDeployedAgain(t *testing.T) {
	testscale.Long(t)
	d := deployTally(t, tallyView(1))
	d.stop()
	stop := d.deploy(tallyView(2))
	d.awaitSum(10, 20)
	d.wait(d.append("c", added{5}), tallyView(2))
	stop()
	d.deploy(tallyView(1))
	d.awaitSum(30, 15)
	d.deploy(tallyView(2))
	d.awaitSum(15, 30)
}

func TestSwitchBackToAHandlerThatWritesNoTables(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newFixture(t)
	d := deployment{fixture: w, owner: w}
	for _, version := range []int{1, 2, 1} {
		p := Projection{Name: "tally", Version: version, ForeignTables: true, Events: testEvents, Handlers: []Handler{
			Handle(func(context.Context, pgx.Tx, Event[added]) error { return nil }),
		}}
		stop := d.deploy(p)
		livetest.Eventually(t, fmt.Sprint("version ", version, " is active"), func() bool { return d.storedBuilds()[version-1].Role == versions.Active })
		d.wait(d.append("a", added{1}), p)
		stop()
	}
}

func TestSwitchOnRequestAndRollback(t *testing.T) {
	testscale.Long(t)
	d := deployTally(t, tallyView(1))
	next := tallyView(2)
	next.ManualSwitch = true
	d.deploy(next)
	livetest.Eventually(t, "version 2 is complete", func() bool { return d.storedBuilds()[1].Complete })
	stays := func(sum int) {
		_, err := new(versions.Switcher).Step(t.Context(), d.pool, d.storedBuilds())
		livetest.Check(t, err)
		d.awaitSum(sum, sum)
	}
	stays(10)
	livetest.Check(t, versions.Request(t.Context(), d.pool, registry.Ref(next.ConsumerRef())))
	d.awaitSum(10, 20)
	livetest.Check(t, versions.Rollback(t.Context(), d.pool, "daybook", "tally"))
	d.awaitSum(20, 10)
	stays(10)
}

func TestSwitchWaitsForAFailedEvent(t *testing.T) {
	testscale.Long(t)
	var fixed atomic.Bool
	d := deployTally(t, tallyView(1))
	d.deploy(tallyView(2, func(e Event[added]) {
		if e.Payload.N == 7 && !fixed.Load() {
			panic("unsupported amount")
		}
	}))
	d.awaitProblem("at position 3 failed")
	d.awaitSum(10, 10)
	fixed.Store(true)
	d.rebuild()
	d.awaitSum(10, 20)
}

func TestSwitchToOtherColumnsMovesDependentViews(t *testing.T) {
	testscale.Long(t)
	d := deployTally(t, counts("tally"))
	d.owner.exec(`CREATE VIEW fits AS SELECT max(sum) FROM readmodels.tally; CREATE VIEW "too wide" AS SELECT events FROM readmodels.tally;
		CREATE INDEX ON readmodels.tally_v1 (events)`)
	d.deploy(tallyView(2))
	d.awaitProblem(`public."too wide" depends on readmodels.tally`)
	d.awaitSum(10, 10)
	d.owner.exec(`DROP VIEW "too wide"`)
	d.awaitSum(10, 20)
	if got := queryValue[int](d.owner, "TABLE fits"); got != 14 {
		t.Errorf("the dependent view shows %d, want 14", got)
	}
}

func TestSwitchFromAnAdoptedVersion(t *testing.T) {
	testscale.Long(t)
	d := deployTally(t, tallyView(1))
	d.stop()
	d.owner.exec(`DELETE FROM daybook.projection_versions; DROP FUNCTION readmodels."tally_v1$ddl";
		CREATE OR REPLACE VIEW readmodels.tally AS TABLE readmodels.tally_v1`)
	d.deploy(tallyView(2))
	d.awaitSum(10, 20)
	livetest.Check(t, versions.Rollback(t.Context(), d.pool, "daybook", "tally"))
	d.awaitSum(20, 10)
}

func TestSwitchToAShadowRepairsAView(t *testing.T) {
	testscale.Long(t)
	d := deployTally(t, tallyView(1))
	d.owner.exec("CREATE INDEX ON readmodels.tally_v1 (sum DESC)")
	for range 2 {
		d.exec(`UPDATE readmodels.tally_v1 SET sum = 100 WHERE key = 'a'; UPDATE readmodels.tally_v1 SET key = 'extra' WHERE key = 'b'`)
		read := d.oldSnapshot()
		d.rebuild()
		d.awaitSum(107, 10)
		if sum, err := read(); sum != 107 {
			t.Errorf("an older snapshot reads %d, %v, want 107", sum, err)
		}
	}
	d.wait(d.append("b", added{1}), tallyView(1))
	if got := fmt.Sprint(rowsOf(d.fixture, tallyView(1))); got != "map[a:{3} b:{8}]" || len(d.storedBuilds()) != 1 {
		t.Errorf("got rows %s and builds %#v, want repaired rows and one build", got, d.storedBuilds())
	}
	d.hasSumIndex("readmodels.tally_v1")
}

func TestSwitchOfHandlersWithoutDDLRights(t *testing.T) {
	testscale.Long(t)
	d := deployTally(t, tallyHandlers(1))
	d.owner.exec("CREATE INDEX ON tally_v1.tally (sum DESC)")
	d.deploy(tallyHandlers(2))
	d.awaitSum(10, 20)

	d.owner.exec("DELETE FROM tally_v2.tally WHERE key = 'a'; CREATE TABLE archive (r tally_v2.tally)")
	read := d.oldSnapshot()
	d.rebuild()
	d.awaitProblem("call App.Migrate")
	d.owner.install(tallyHandlers(2))
	d.awaitProblem("table public.archive depends on schema")
	d.owner.exec("DROP TABLE archive")
	d.awaitSum(14, 20)
	d.hasSumIndex("tally_v2.tally")
	if sum, err := read(); !pgsql.Is(err, "DB008") {
		t.Errorf("a snapshot from before the rebuild reads %d, %v, want DB008", sum, err)
	}
	d.append("c", added{1})
	d.awaitSum(20, 22)
}

func TestSwitchFunctionRefusesReaders(t *testing.T) {
	d := deployTally(t, tallyView(1))
	d.stop()
	d.owner.exec("REVOKE UPDATE ON daybook.consumers FROM " + pgsql.Quote(queryValue[string](d.fixture, "SELECT current_user")))
	if _, err := d.pool.Exec(t.Context(), `SELECT readmodels."tally_v1$ddl"('shadow', 1)`); !pgsql.Is(err, pgsql.InsufficientPrivilege) {
		t.Errorf("got %v, want permission denied", err)
	}
	d.owner.exec("REVOKE ALL ON ALL TABLES IN SCHEMA daybook FROM " + pgsql.Quote(queryValue[string](d.fixture, "SELECT current_user")))
	d.awaitSum(10, 10)
}

func TestSwitchFunctionCopiesNothingFromAWorkersTable(t *testing.T) {
	testscale.Long(t)
	d := deployTally(t, tallyView(1))
	d.owner.exec("GRANT CREATE ON SCHEMA readmodels TO PUBLIC")
	d.exec(`CREATE TABLE readmodels.tally_v99 (sum bigint); CREATE INDEX ON readmodels.tally_v99 (sum);
		SELECT readmodels."tally_v1$ddl"('grants', 99), readmodels."tally_v1$ddl"('indexes', 99)`)
	if queryValue[bool](d.fixture, "SELECT has_table_privilege('readmodels.tally_v1', 'TRIGGER') OR count(*) > 1 FROM pg_indexes WHERE tablename = 'tally_v1'") {
		t.Error("a grant or an index was copied")
	}
}
