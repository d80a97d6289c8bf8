//go:build unix

package pgbouncer

import (
	"net/url"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore/postgres/postgrestest"
	"github.com/daybook-go/daybook/internal/checks/release/postingtest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/internal/testkit/trickletest"
)

func TestMain(m *testing.M) {
	trickletest.RunChild()
	postingtest.RunChild()
	m.Run()
}

// No node listens, so all notifications are lost anyway.
func TestLowRateBehindThePooler(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pooled := serve(t)
	restartAtLowRate(trickletest.New(t, trickletest.Config{DB: bypass(t, pooled)}), pooled, pooled)
}

// The direct node rests its checkpoints, and the other must ask for them through the pooler.
func TestLowRateBesideADirectProcess(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	trickletest.ForEachLoss(t, func(t *testing.T, loss trickletest.Loss) {
		pooled := serve(t)
		direct := bypass(t, pooled)
		restartAtLowRate(trickletest.New(t, trickletest.Config{DB: direct, Loss: loss}), direct.Config().ConnString(), pooled)
	})
}

func restartAtLowRate(r *trickletest.Run, first, second string) {
	r.Start(0, first)
	r.Start(1, second)
	r.Play()
	r.Play()
	r.Stop(0)
	r.Play()
	r.Start(0, first)
	r.Play()
	r.Verify()
}

// bypass connects directly to the database behind a pooler, which is on the server of all test databases.
func bypass(t *testing.T, pooled string) *pgxpool.Pool {
	conn, err := pgx.Connect(t.Context(), pooled)
	check(t, err)
	defer conn.Close(t.Context())
	direct, err := url.Parse(postgrestest.Empty(t).Config().ConnString())
	check(t, err)
	check(t, conn.QueryRow(t.Context(), "SELECT '/' || current_database()", pgx.QueryExecModeExec).Scan(&direct.Path))
	cfg, err := pgxpool.ParseConfig(direct.String())
	check(t, err)
	return livetest.Connect(t, cfg)
}
