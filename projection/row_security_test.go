package projection

import (
	"context"
	"crypto/rand"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/projection/versions"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// analyst is a role with USAGE on the schema readmodels, and no privileges in the store.
type analyst struct {
	owner *fixture
	name  string // quoted
}

func newAnalyst(owner *fixture) analyst {
	a := analyst{owner, pgsql.Quote("analyst " + rand.Text())}
	a.exec("CREATE ROLE {role}; CREATE SCHEMA IF NOT EXISTS readmodels; GRANT USAGE ON SCHEMA readmodels TO {role}")
	owner.t.Cleanup(func() { a.exec("DROP OWNED BY {role} CASCADE; DROP ROLE {role}") })
	return a
}

// exec runs statements as the owner.
func (a analyst) exec(sql string) {
	a.owner.t.Helper()
	a.owner.exec(strings.ReplaceAll(sql, "{role}", a.name))
}

func (a analyst) sum(relation string) (sum int, err error) {
	ctx := a.owner.t.Context()
	err = pgx.BeginFunc(ctx, a.owner.pool, func(tx pgx.Tx) error {
		livetest.Exec(a.owner.t, tx, "SET LOCAL ROLE "+a.name)
		return tx.QueryRow(ctx, "SELECT coalesce(sum(sum), 0)::int FROM "+relation).Scan(&sum)
	})
	return sum, err
}

func (a analyst) reads(relation string, want int) {
	a.owner.t.Helper()
	if sum, err := a.sum(relation); sum != want || err != nil {
		a.owner.t.Errorf("the analyst reads %d, %v in %s, want %d", sum, err, relation, want)
	}
}

func (a analyst) isDenied(relation string) {
	a.owner.t.Helper()
	if sum, err := a.sum(relation); !pgsql.Is(err, pgsql.InsufficientPrivilege) {
		a.owner.t.Errorf("the analyst reads %d, %v in %s, want permission denied", sum, err, relation)
	}
}

// tallyWith is tallyHandlers with more statements in Setup.
func tallyWith(version int, sql string) Projection {
	p := tallyHandlers(version)
	create := p.Setup
	p.Setup = func(ctx context.Context, tx pgx.Tx) error {
		if err := create(ctx, tx); err != nil {
			return err
		}
		_, err := tx.Exec(ctx, sql)
		return err
	}
	return p
}

// ownTally returns a deployment that runs projections as their owner. The log has the amounts 1 and 2 for a, and 7 for
// b.
func ownTally(t *testing.T) deployment {
	t.Parallel()
	w := newFixture(t)
	w.append("a", added{1}, added{2})
	w.append("b", added{7})
	return deployment{fixture: w, owner: w}
}

// activate deploys p and waits until readers use it.
func (d deployment) activate(p Definition) {
	d.t.Helper()
	d.deploy(p)
	d.awaitActive(p.ConsumerRef().Version)
}

func (d deployment) awaitActive(version int) {
	d.t.Helper()
	livetest.Eventually(d.t, "the switch", func() bool {
		builds := d.storedBuilds()
		active, _ := versions.ActiveOf(builds)
		return active.Version == version && active.Complete && !builds[0].IsShadow()
	}, func() string { b, _ := versions.Pending(d.storedBuilds()); return b.Problem })
}

const onlyB = "ALTER TABLE tally ENABLE ROW LEVEL SECURITY; CREATE POLICY only_b ON tally USING (key = 'b')"

func TestSQLViewObeysThePoliciesOfSetup(t *testing.T) {
	testscale.Long(t)
	d := ownTally(t)
	a := newAnalyst(d.owner)
	a.exec("ALTER DEFAULT PRIVILEGES IN SCHEMA readmodels GRANT SELECT ON TABLES TO {role}")
	d.activate(tallyWith(1, onlyB))
	a.reads("readmodels.tally", 7)
	d.activate(tallyHandlers(2))
	a.reads("readmodels.tally", 14)
}

func TestNewSetupReplacesItsOwnPolicies(t *testing.T) {
	testscale.Long(t)
	d := ownTally(t)
	a := newAnalyst(d.owner)
	d.activate(tallyWith(1, onlyB+"; CREATE TABLE limits (most int); INSERT INTO limits VALUES (5); GRANT SELECT ON limits TO PUBLIC"))
	a.exec(`GRANT SELECT ON readmodels.tally, tally_v1.tally TO {role}; GRANT USAGE ON SCHEMA tally_v1 TO {role};
		ALTER POLICY only_b ON tally_v1.tally USING (key = 'a'); ALTER TABLE tally_v1.tally FORCE ROW LEVEL SECURITY`)
	d.rebuild()
	d.awaitActive(1)
	a.reads("readmodels.tally", 3)
	a.reads("tally_v1.tally", 3)

	a.exec(`ALTER POLICY only_b ON tally_v1.tally USING (key = 'b');
		CREATE POLICY small ON tally_v1.tally AS RESTRICTIVE TO {role} USING (EXISTS (SELECT FROM tally_v1.limits WHERE sum < most))`)
	d.activate(tallyWith(2, `ALTER TABLE tally ENABLE ROW LEVEL SECURITY; CREATE POLICY only_a ON tally USING (key = 'a');
		CREATE TABLE limits (most int); INSERT INTO limits VALUES (3)`))
	a.reads("readmodels.tally", 2)
	got := queryValue[string](d.owner, "SELECT string_agg(polname, ' ' ORDER BY polname) FROM pg_policy JOIN pg_class c ON c.oid = polrelid AND relforcerowsecurity WHERE polrelid = 'tally_v2.tally'::regclass")
	if got != "only_a small" {
		t.Errorf("version 2 forces the policies %q, want only_a and small", got)
	}
}

func TestManualRowSecuritySurvivesSwitch(t *testing.T) {
	testscale.Long(t)
	d := deployTally(t, tallyView(1))
	a, worker := newAnalyst(d.owner), pgsql.Quote(d.pool.Config().ConnConfig.User)
	a.exec("GRANT SELECT ON readmodels.tally TO {role}")
	a.reads("readmodels.tally", 10)
	a.exec(`ALTER TABLE readmodels.tally_v1 ENABLE ROW LEVEL SECURITY; CREATE POLICY work ON readmodels.tally_v1 TO ` + worker + ` USING (true);
		CREATE POLICY only_b ON readmodels.tally_v1 TO {role} USING (EXISTS (SELECT WHERE key = 'b'))`)
	a.isDenied("readmodels.tally")
	d.owner.install(tallyView(1))
	a.reads("readmodels.tally", 7)

	d.stop()
	d.rebuild()
	d.exec(`INSERT INTO readmodels."tally_v1$next" VALUES ('hidden', 5)`)
	a.reads(`readmodels."tally_v1$next"`, 0)
	livetest.Check(t, versions.Cancel(t.Context(), d.pool, "daybook", "tally"))

	d.run(tallyView(1))
	d.activate(tallyView(2))
	a.reads("readmodels.tally", 14)
	a.reads("readmodels.tally_v2", 14)

	a.exec("DROP POLICY only_b ON readmodels.tally_v2; CREATE POLICY only_a ON readmodels.tally_v2 TO {role} USING (key = 'a')")
	livetest.Check(t, versions.Rollback(t.Context(), d.pool, "daybook", "tally"))
	d.awaitActive(1)
	a.reads("readmodels.tally", 3)
}

func TestPolicyThatDoesNotFitBlocksTheSwitch(t *testing.T) {
	testscale.Long(t)
	d := ownTally(t)
	a := newAnalyst(d.owner)
	a.exec("ALTER DEFAULT PRIVILEGES IN SCHEMA readmodels GRANT SELECT ON TABLES TO {role}")
	d.activate(counts("tally"))
	a.exec(`ALTER TABLE readmodels.tally_v1 ENABLE ROW LEVEL SECURITY; CREATE POLICY every ON readmodels.tally_v1 USING (true);
		CREATE POLICY once ON readmodels.tally_v1 AS RESTRICTIVE USING (events = 1)`)
	d.deploy(tallyView(2))
	d.awaitProblem("policy once on readmodels.tally_v1 cannot follow")
	a.isDenied("readmodels.tally_v2")
	a.exec("CREATE POLICY once ON readmodels.tally_v2 AS RESTRICTIVE USING (key = 'b')")
	d.awaitActive(2)
	a.reads("readmodels.tally", 14)
}

func TestRevokedPrivilegesStayRevoked(t *testing.T) {
	testscale.Long(t)
	d := ownTally(t)
	revoked, limited, late := newAnalyst(d.owner), newAnalyst(d.owner), newAnalyst(d.owner)
	for _, a := range []analyst{revoked, limited, late} {
		a.exec("ALTER DEFAULT PRIVILEGES IN SCHEMA readmodels GRANT SELECT ON TABLES TO {role}")
	}
	d.activate(counts("tally"))
	revoked.exec("REVOKE ALL ON readmodels.tally, readmodels.tally_v1 FROM {role}")
	limited.exec("REVOKE ALL ON readmodels.tally, readmodels.tally_v1 FROM {role}; GRANT SELECT (sum) ON readmodels.tally, readmodels.tally_v1 TO {role}")
	d.owner.install(tallyView(2))
	revoked.isDenied("readmodels.tally_v2")
	late.exec("REVOKE ALL ON readmodels.tally, readmodels.tally_v1 FROM {role}")
	d.activate(tallyView(2)) // it has fewer columns, so the SQL view is created again
	for _, relation := range []string{"readmodels.tally", "readmodels.tally_v2"} {
		revoked.isDenied(relation)
		late.isDenied(relation)
		limited.reads(relation, 20)
		limited.isDenied(relation + " WHERE key = 'a'")
	}
}

func TestSQLViewKeepsTheColumnLimitOfSetup(t *testing.T) {
	testscale.Long(t)
	d := ownTally(t)
	a := newAnalyst(d.owner)
	a.exec("ALTER DEFAULT PRIVILEGES IN SCHEMA readmodels GRANT SELECT ON TABLES TO {role}")
	d.activate(tallyWith(1, "GRANT SELECT (sum) ON tally TO "+a.name))
	a.reads("readmodels.tally", 10)
	a.isDenied("readmodels.tally WHERE key = 'a'")
}

func TestPoliciesFollowATableThatBecomesAnSQLView(t *testing.T) {
	testscale.Long(t)
	d := ownTally(t)
	a := newAnalyst(d.owner)
	d.activate(Projection{
		Name: "tally", Version: 1, ForeignTables: true, Events: testEvents,
		Setup: func(ctx context.Context, tx pgx.Tx) error {
			_, err := tx.Exec(ctx, "CREATE TABLE readmodels.tally (key text, sum bigint);"+strings.ReplaceAll(onlyB, "tally", "readmodels.tally"))
			return err
		},
		Handlers: []Handler{Handle(func(context.Context, pgx.Tx, Event[added]) error { return nil })},
	})
	a.exec("GRANT SELECT ON readmodels.tally TO {role}")
	d.activate(tallyHandlers(2))
	a.reads("readmodels.tally", 14)
}

func TestRewrittenSQLViewGivesNoMoreAccess(t *testing.T) {
	testscale.Long(t)
	for name, query := range map[string]string{
		"without a column": "SELECT sum FROM readmodels.tally_v1",
		"masked":           "SELECT left(key, 0) AS key, sum FROM readmodels.tally_v1",
		"without rows":     "SELECT * FROM readmodels.tally_v1 WHERE daybook.require_complete('tally', 1, true) AND sum > 0",
	} {
		t.Run(name, func(t *testing.T) {
			d := ownTally(t)
			d.activate(tallyView(1))
			a := newAnalyst(d.owner)
			a.exec("DROP VIEW readmodels.tally; CREATE VIEW readmodels.tally AS " + query + `; GRANT SELECT ON readmodels.tally TO {role};
				ALTER TABLE readmodels.tally_v1 ENABLE ROW LEVEL SECURITY`)
			d.deploy(tallyView(2))
			d.awaitProblem("readmodels.tally differs from readmodels.tally_v1")
			a.reads("readmodels.tally", 10)
			a.isDenied("readmodels.tally_v1")
			a.exec("ALTER VIEW readmodels.tally RENAME TO mine")
			d.awaitActive(2)
			a.reads("readmodels.mine", 20)
			a.isDenied("readmodels.tally")
			a.isDenied("readmodels.tally_v2")
		})
	}
}

func TestMigrationSecuresExistingSQLViews(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	script, err := postgres.MigrationScript(postgres.MigrateConfig{})
	livetest.Check(t, err)
	w := &fixture{t: t, pool: pgtest.Empty(t)}
	w.exec(script[:strings.Index(script, "\n-- 016_")])
	a := newAnalyst(w)
	a.exec(`INSERT INTO daybook.consumers (consumer, version, kind, fingerprint) VALUES ('tally', 1, 'projection', 'handlers'), ('plain', 1, 'projection', '');
		INSERT INTO daybook.projection_versions (consumer, version, role, tables) VALUES ('tally', 1, 'active', '{tally}');
		CREATE SCHEMA tally_v1; SET LOCAL search_path = tally_v1;
		CREATE TABLE tally AS SELECT * FROM (VALUES ('a', 3), ('b', 7)) t(key, sum);` + onlyB + `;
		SELECT daybook.projection_ddl('readmodels', 'tally', 1, '{tally}', 'publish', 0);
		CREATE TABLE readmodels.plain_v1 AS TABLE tally; CREATE VIEW readmodels.plain AS TABLE readmodels.plain_v1;
		GRANT SELECT ON readmodels.tally, readmodels.plain TO {role}`)
	a.reads("readmodels.tally", 10)

	livetest.Check(t, postgres.Migrate(t.Context(), w.pool, postgres.MigrateConfig{}))
	a.reads("readmodels.tally", 7)
	a.reads("readmodels.plain", 10)
	a.isDenied("readmodels.plain_v1")
	if n := queryValue[int](w, "SELECT count(*)::int FROM daybook.sql_views() WHERE guarded"); n != 2 {
		t.Errorf("%d SQL views are guarded, want 2", n)
	}
	w.exec("ALTER TABLE readmodels.plain_v1 ENABLE ROW LEVEL SECURITY")
	a.isDenied("readmodels.plain")
}
