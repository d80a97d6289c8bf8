package pgstore_test

import (
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// publicPrivileges lists the functions and relations of the store that every role may use.
func publicPrivileges(t *testing.T, pool *pgxpool.Pool) []string {
	t.Helper()
	return livetest.QueryColumn[string](t, pool, `
SELECT oid::regprocedure::text FROM pg_proc WHERE pronamespace = 'daybook'::regnamespace AND has_function_privilege('public', oid, 'EXECUTE')
UNION ALL
SELECT oid::regclass::text FROM pg_class
 WHERE relnamespace = 'daybook'::regnamespace AND relkind IN ('r', 'p', 'v') AND has_table_privilege('public', oid, 'SELECT')
ORDER BY 1`)
}

// A restore without privileges leaves the database's defaults. Migrate and its script must then state exactly what the
// migrations did. If this test fails after a new migration, add its functions to internal/store/privileges.
func TestMigrateStatesThePrivilegesOfAllMigrations(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	script, err := postgres.MigrationScript(postgres.MigrateConfig{From: pgstore.Latest()})
	livetest.Check(t, err)
	for name, c := range map[string]struct{ defaults, reset string }{
		"PostgreSQL's defaults": {"SELECT", "GRANT EXECUTE ON ALL ROUTINES IN SCHEMA daybook TO PUBLIC"},
		"functions withheld":    {"ALTER DEFAULT PRIVILEGES REVOKE EXECUTE ON FUNCTIONS FROM PUBLIC", "REVOKE EXECUTE ON ALL ROUTINES IN SCHEMA daybook FROM PUBLIC"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			pool := pgtest.Empty(t)
			livetest.Exec(t, pool, c.defaults)
			livetest.Check(t, pgstore.MigrateTo(t.Context(), pool, postgres.MigrateConfig{}, pgstore.Latest()))
			want := publicPrivileges(t, pool)
			for way, restate := range map[string]func(){
				"Migrate": func() {
					for _, err := range concurrently(3, func(int) error { return postgres.Migrate(t.Context(), pool, postgres.MigrateConfig{}) }) {
						livetest.Check(t, err)
					}
				},
				"the script": func() { livetest.Exec(t, pool, script) },
			} {
				livetest.Exec(t, pool, c.reset+"; REVOKE ALL ON ALL TABLES IN SCHEMA daybook FROM PUBLIC")
				restate()
				if diff := cmp.Diff(want, publicPrivileges(t, pool)); diff != "" {
					t.Errorf("PUBLIC's privileges after %s (-migrations +now):\n%s", way, diff)
				}
			}
		})
	}
}

// The store's schema may be one that the application uses too, such as public.
func TestMigrateLeavesTheApplicationsFunctionsAlone(t *testing.T) {
	t.Parallel()
	pool := pgtest.New(t)
	livetest.Exec(t, pool, `
CREATE FUNCTION daybook.mine_open() RETURNS int LANGUAGE sql SECURITY DEFINER AS 'SELECT 1';
CREATE FUNCTION daybook.mine_closed() RETURNS int LANGUAGE sql AS 'SELECT 1';
CREATE FUNCTION daybook.remove_tenant(uuid) RETURNS int LANGUAGE sql AS 'SELECT 1';
CREATE FUNCTION daybook.follow(uuid, uuid) RETURNS int LANGUAGE sql SECURITY DEFINER AS 'SELECT 1';
REVOKE EXECUTE ON FUNCTION daybook.mine_closed(), daybook.follow(uuid, uuid) FROM PUBLIC`)
	want := publicPrivileges(t, pool)
	livetest.Check(t, postgres.Migrate(t.Context(), pool, postgres.MigrateConfig{}))
	if diff := cmp.Diff(want, publicPrivileges(t, pool)); diff != "" {
		t.Errorf("Migrate changed PUBLIC's privileges:\n%s", diff)
	}
}
