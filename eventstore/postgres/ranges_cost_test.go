package postgres_test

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

// orderCost is the server's work for the statements that run for at least every other order.
type orderCost struct {
	plans  float64 // per order, of the statements on events and outbox
	blocks float64 // of one call of each statement
}

// An order takes a command, a view, a token read, a relay, a saga and queued commands.
func TestOrderCostsNoMoreWithManyTablePartitions(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	few := measureOrders(t, 3)
	many := measureOrders(t, 40)
	t.Logf("few table partitions: %+v, many: %+v", few, many)
	if few.plans >= 1 || many.plans >= 1 {
		t.Error("a statement on the log is planned for each order")
	}
	if many.blocks > 1.5*few.blocks {
		t.Error("the blocks grow with the table partitions")
	}
}

func measureOrders(t *testing.T, partitions int) (cost orderCost) {
	const size, orders = 10_000, 40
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
	for i := range 2 * orders {
		if i == orders { // the connections have prepared their statements
			mustExec(t, pool, `SELECT pg_stat_statements_reset()`)
		}
		id := fmt.Sprint(i)
		token := apptest.PlaceOrder(t, app, id).Token
		livetest.Eventually(t, "the order is shipped", func() bool {
			order, err := apptest.OrderStatus.Get(ctx, pool, id, projection.AtLeast(token), projection.Within(livetest.Timeout))
			livetest.Check(t, err)
			return order.Status == "shipped"
		})
	}
	const costSQL = `
SELECT sum(plans) FILTER (WHERE query ~ '\.(events|outbox)\M')::float8 / $1::int, sum((shared_blks_hit + shared_blks_read)::float8 / calls)
  FROM pg_stat_statements WHERE calls >= $1::int / 2`
	livetest.Check(t, pool.QueryRow(ctx, costSQL, orders).Scan(&cost.plans, &cost.blocks))
	return cost
}
