package pgstore_test

import (
	"fmt"
	"log/slog"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgserver"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/projection"
)

// orderCost is the server's work for the statements that run for at least every other order. Each statement counts with
// its median over the orders, because it is also planned on its first use by a connection, and after an autovacuum.
type orderCost struct {
	plans  float64 // per order, of the statements on events and outbox
	blocks float64 // of one call of each statement
}

// An order takes a command, a view, a token read, a relay, a saga and queued commands.
func TestOrderCostsNoMoreWithManyTablePartitions(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	const orders = 40
	small, large := startMeteredShop(t, 3), startMeteredShop(t, 40)
	// The shops take turns, so that their periodic statements run equally often on a machine of any speed.
	for i := range 2 * orders {
		small.order(t, i)
		large.order(t, i)
	}
	few, many := small.cost(t, orders), large.cost(t, orders)
	t.Logf("few table partitions: %+v, many: %+v", few, many)
	if few.plans >= 1 || many.plans >= 1 {
		t.Error("a statement on the log is planned for each order")
	}
	if many.blocks > 1.5*few.blocks {
		t.Error("the blocks grow with the table partitions")
	}
}

// meteredShop has a server of its own, and records the statements of each order.
type meteredShop struct {
	app  *daybook.App
	pool *pgxpool.Pool
}

func startMeteredShop(t *testing.T, partitions int) meteredShop {
	const size = 10_000
	ctx := t.Context()
	server, err := pgserver.Start(ctx, pgserver.Options{Settings: map[string]string{
		"shared_preload_libraries": "pg_stat_statements", "pg_stat_statements.track_planning": "on",
	}})
	livetest.Check(t, err)
	t.Cleanup(func() { livetest.Check(t, server.Close()) })
	cfg, err := pgxpool.ParseConfig(server.URL())
	livetest.Check(t, err)
	pool := livetest.Connect(t, cfg)
	livetest.Check(t, postgres.Migrate(ctx, pool, postgres.MigrateConfig{RangeSize: size}))
	mustExec(t, pool, `CREATE EXTENSION pg_stat_statements`)
	mustExec(t, pool, `CREATE TABLE samples (number int, queryid bigint, on_log bool, plans bigint, blocks float8)`)
	for i := range partitions - 2 {
		mustExec(t, pool, `SELECT setval('daybook.log_position', $1), daybook.ensure_ranges(2)`, i*size+size/2)
	}
	config := daybook.Config{MaxConns: apptest.FewConns, Logger: slog.New(slog.DiscardHandler)}
	config.Sagas.LocalBudget = -1
	app := daybook.New(pool, config)
	t.Cleanup(app.Close)
	apptest.RegisterShop(app)
	app.Publish("orders", apptest.NewRecorder())
	apptest.Start(t, app)
	return meteredShop{app, pool}
}

func (s meteredShop) order(t *testing.T, number int) {
	id := fmt.Sprint(number)
	token := apptest.PlaceOrder(t, s.app, id).Token
	livetest.Eventually(t, "the order is shipped", func() bool {
		order, err := apptest.OrderStatus.Get(t.Context(), s.pool, id, projection.AtLeast(token), projection.Within(livetest.Timeout))
		livetest.Check(t, err)
		return order.Status == "shipped"
	})
	mustExec(t, s.pool, `
INSERT INTO samples
SELECT $1, queryid, query ~ '\.(events|outbox)\M', plans, (shared_blks_hit + shared_blks_read)::float8 / calls
  FROM pg_stat_statements WHERE calls > 0`, number)
	mustExec(t, s.pool, `SELECT pg_stat_statements_reset()`)
}

// cost leaves out the first orders, during which the connections prepare their statements.
func (s meteredShop) cost(t *testing.T, skipped int) (cost orderCost) {
	const costSQL = `
SELECT sum(plans) FILTER (WHERE on_log), sum(blocks)
  FROM (SELECT bool_or(on_log) AS on_log, percentile_cont(0.5) WITHIN GROUP (ORDER BY plans) AS plans,
               percentile_cont(0.5) WITHIN GROUP (ORDER BY blocks) AS blocks
          FROM samples WHERE number >= $1 GROUP BY queryid
        HAVING 2 * count(*) > (SELECT max(number) - $1 FROM samples)) statements`
	livetest.Check(t, s.pool.QueryRow(t.Context(), costSQL, skipped).Scan(&cost.plans, &cost.blocks))
	return cost
}
