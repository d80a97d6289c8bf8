package projection

import (
	"context"
	"crypto/rand"
	"errors"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/schema"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

func TestViewWaitsForMissingGrantsWithoutDeadLetters(t *testing.T) {
	t.Parallel()
	v := counts("ungranted")
	w := newFixture(t, v)
	worker := livetest.RuntimeRole(t, w.pool, "daybook")
	r, err := NewRunner(worker, w.store.Log(), Config{Attempts: 1}, v)
	livetest.Check(t, err)
	w.start(r)
	token := w.append("s", added{1})
	var reason string
	livetest.Eventually(t, "health names the table and the remedy", func() bool {
		h := r.Health(t.Context())
		reason = h.Reason
		return !h.Ready && strings.Contains(h.Reason, "ungranted_v1") && strings.Contains(h.Reason, "daybook grants")
	})
	w.exec(strings.Split(reason, "`")[1])
	w.wait(token, v)
	if n := livetest.QueryValue[int](t, w.pool, "SELECT count(*) FROM daybook.letters"); n != 0 {
		t.Errorf("%d dead letters, want none", n)
	}
}

// viewRole connects as a new role that has the given privileges on future views, and the grants in script.
func viewRole(t *testing.T, owner *pgxpool.Pool, rights, script string) *pgxpool.Pool {
	cfg := owner.Config()
	cfg.ConnConfig.User, cfg.ConnConfig.Password = rand.Text(), rand.Text()
	expand := strings.NewReplacer("{schema}", "daybook", "{role}", pgsql.Quote(cfg.ConnConfig.User)).Replace
	livetest.Exec(t, owner, expand("CREATE ROLE {role} LOGIN PASSWORD '"+cfg.ConnConfig.Password+`';
		GRANT USAGE ON SCHEMA readmodels TO {role};
		ALTER DEFAULT PRIVILEGES IN SCHEMA readmodels GRANT `+rights+" ON TABLES TO {role};"+script))
	t.Cleanup(func() { livetest.Exec(t, owner, expand("DROP OWNED BY {role}; DROP ROLE {role}")) })
	return livetest.Connect(t, cfg)
}

func TestRolesNeedNoNewGrantsAfterMigration(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	script, err := postgres.MigrationScript(postgres.MigrateConfig{})
	livetest.Check(t, err)
	grants, err := os.ReadFile("testdata/grants_schema8.sql")
	livetest.Check(t, err)
	for next, extra := range map[string]string{"009": "", "010": "GRANT SELECT ON ALL SEQUENCES IN SCHEMA {schema} TO {role}"} {
		t.Run("granted before "+next, func(t *testing.T) {
			t.Parallel()
			owner := pgtest.Empty(t)
			livetest.Exec(t, owner, script[:strings.Index(script, "\n-- "+next+"_")]+"CREATE SCHEMA IF NOT EXISTS readmodels")
			runtime, reader := viewRole(t, owner, "SELECT, INSERT, UPDATE, DELETE", string(grants)+extra), viewRole(t, owner, "SELECT", "")
			livetest.Check(t, postgres.Migrate(t.Context(), owner, postgres.MigrateConfig{}))
			if access, err := schema.ReadAccess(t.Context(), runtime, "daybook"); err != nil || len(access.Missing) > 0 {
				t.Errorf("the migrations have not passed on %q: %v", access.Missing, err)
			}
			for n := int64(1); n <= 2; n++ {
				async, inline := counts("read"), inlineTally(int(n))
				async.Version = int(n)
				livetest.Check(t, Install(t.Context(), owner, async, inline))
				w := (&fixture{t: t, pool: runtime}).withInline(inline)
				stop := w.start(w.runner(Config{}, async, inline))
				token := w.append("a", added{1})
				livetest.Until(t, owner, "the switch", "SELECT bool_and(role = 'active') FROM daybook.projection_versions WHERE version = $1", n)
				for _, v := range []View[string, count]{async, inline} {
					wantRow(t, runtime, v, count{n, n, n}, AtLeast(token))
					wantRow(t, reader, v, count{n, n, n})
					if sum := livetest.QueryValue[int64](t, reader, "SELECT sum FROM readmodels."+v.Name); sum != n {
						t.Errorf("%s: SQL reads %d, want %d", v.Name, sum, n)
					}
				}
				stop()
			}
		})
	}
}

func TestReadErrorsNameTheGrantsOrStoreSchema(t *testing.T) {
	t.Parallel()
	v := counts("explained")
	w := newFixture(t, v)
	token := w.append("s", added{1})
	want := func(err error, remedy string) {
		t.Helper()
		if !errors.As(err, new(*pgconn.PgError)) || strings.Count(err.Error(), remedy) != 1 {
			t.Errorf("got %v, want the server's error and %q", err, remedy)
		}
	}
	reader := viewRole(t, w.pool, "SELECT", "") // the view exists already
	_, err := v.Get(t.Context(), reader, "s", AtLeast(token))
	want(err, "grants of a reader")
	_, err = v.Find(t.Context(), reader, Query{})
	want(err, "grants of a reader")
	want(NewWaiter(reader, WaiterConfig{}).WaitFor(t.Context(), token, v), "grants of a reader")

	v.StoreSchema = "elsewhere"
	_, err = v.Find(t.Context(), w.pool, Query{}, AtLeast(token))
	want(err, "StoreSchema")
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	livetest.Check(t, w.runner(Config{}, counts("explained")).catchUp(ctx, token))
	for _, err := range v.Watch(ctx, w.pool, "s") {
		if err != nil {
			want(err, "StoreSchema")
			break
		}
	}
}
