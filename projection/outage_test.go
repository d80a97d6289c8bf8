package projection

import (
	"fmt"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// During a database outage, Health reports waiting and no attempts are used up. The projections resume afterwards.
func TestRunnerSurvivesDatabaseOutage(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	v, p := counts("away"), loggingProjection("away_log")
	w := newFixture(t, v, p)
	r := w.runner(Config{OnFailure: Stop, Attempts: 1}, v, p)
	w.start(r)
	w.wait(w.append("s", added{1}), v, p)

	cfg := w.pool.Config().ConnConfig.Copy()
	name := pgx.Identifier{cfg.Database}.Sanitize()
	cfg.Database = "postgres"
	admin, err := pgx.ConnectConfig(t.Context(), cfg)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = admin.Close(t.Context()) }()
	do := func(sql string, args ...any) {
		t.Helper()
		livetest.Exec(t, admin, sql, args...)
	}
	do(fmt.Sprintf("ALTER DATABASE %s ALLOW_CONNECTIONS false", name))
	livetest.Eventually(t, "both projections wait", func() bool {
		do("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE datname = $1", w.pool.Config().ConnConfig.Database)
		h := r.Health(t.Context())
		return !h.Ready && h.Parts[0].State == "waiting" && h.Parts[1].State == "waiting" && h.Parts[0].Reason != ""
	})
	do(fmt.Sprintf("ALTER DATABASE %s ALLOW_CONNECTIONS true", name))
	var token eventstore.Token
	livetest.Eventually(t, "the store is back", func() bool {
		res, err := w.store.Append(t.Context(), eventstore.To(stream("s"), eventstore.Exactly(1), encode(t, added{2})...))
		token = res.Token
		return err == nil
	})
	w.pool.Reset() // its connections are dead
	w.wait(token, v, p)
	if diff := cmp.Diff([]int64{1, 2}, loggedValues(w, "away_log")); diff != "" {
		t.Error(diff)
	}
	livetest.Eventually(t, "health is ready", func() bool { return r.Health(t.Context()).Ready })
}

// Projections keep running when the application has leaked all connections of its pool.
func TestRunnerWorksWithExhaustedPool(t *testing.T) {
	t.Parallel()
	pool := pgtest.New(t, pgtest.WithMaxConns(4))
	v := counts("exhausted")
	w := openFixture(t, pool, v)
	other := livetest.Connect(t, pool.Config())
	for range 4 {
		conn, err := pool.Acquire(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Release()
	}
	w.start(w.runner(Config{}, v))
	if _, err := v.Get(t.Context(), other, "s", AtLeast(w.append("s", added{1})), Within(waitTimeout)); err != nil {
		t.Error(err)
	}
}
