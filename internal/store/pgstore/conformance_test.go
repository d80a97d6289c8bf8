package pgstore_test

import (
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/checks/eventstoretest"
	"github.com/daybook-go/daybook/internal/command/ability"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

func logOf(s eventstore.Store) eventstoretest.Log { return s.(*pgstore.Store).Log() }

func TestConformance(t *testing.T) {
	t.Parallel()
	eventstoretest.Run(t, func(t testing.TB) ability.Store {
		return openStore(t, pgtest.New(t), pgstore.Config{})
	}, logOf)
}

func TestConformanceOfARoleWithoutDDLRights(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	eventstoretest.Run(t, func(t testing.TB) ability.Store {
		return openStore(t, rolePool(t, pgtest.New(t), "daybook"), pgstore.Config{})
	}, logOf)
}

func TestConformanceBehindATransactionPooler(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	eventstoretest.Run(t, func(t testing.TB) ability.Store {
		pool := poolBehindPooler(t, pgtest.New(t), 4, func(c *pgxpool.Config) {
			c.ConnConfig.DefaultQueryExecMode = pgx.QueryExecModeExec
		})
		return openStore(t, pool, pgstore.Config{TransactionPooler: true})
	}, logOf)
}
