package tenants

import (
	"context"
	"errors"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/store/tenantsql"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// If a move missed the answer of a command without events, a retry on the target could decide otherwise.
func TestMoveMissesNoAnswerWithoutEvents(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pool, deciding := pgtest.New(t), func() error { return nil }
	app := daybook.New(pool, daybook.Config{Tenants: true, Logger: moveConfig(t).Logger})
	t.Cleanup(app.Close)
	errFull := errors.New("full")
	meter := aggregate.Define("meter", func(n int, _ meterRead) int { return n }, meterEvents, aggregate.Refuses("full", errFull))
	daybook.Command(app, "meter.read", daybook.Aggregate(app, meter), func(meterRead, int) ([]meterRead, error) { return nil, deciding() })
	livetest.Check(t, app.Migrate(t.Context()))

	t.Run("an uncommitted answer is awaited", func(t *testing.T) {
		ctx, table := apptest.AddTenant(t, app, "acme"), tenantsql.Table{DB: pool, Schema: "daybook"}
		livetest.Check(t, pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error {
			_, err := app.WithTx(tx).Send(ctx, "m", meterRead{}, bus.WithKey("k"))
			short, cancel := context.WithTimeout(ctx, 2*tenantsql.CacheTime)
			defer cancel()
			wantIs(t, table.Settle(short), context.DeadlineExceeded)
			return err
		}))
		livetest.Check(t, table.Settle(ctx))
	})
	for tenant, decision := range map[string]error{"unchanged": nil, "refused": errFull} {
		t.Run("a late answer is not given: "+tenant, func(t *testing.T) {
			ctx := apptest.AddTenant(t, app, tenant)
			deciding = func() error {
				_, err := pool.Exec(ctx, `UPDATE daybook.tenants SET state = 'leaving' WHERE name = $1`, tenant)
				return errors.Join(err, decision)
			}
			_, err := app.Send(ctx, "m", meterRead{}, bus.WithKey("k"))
			wantIs(t, err, eventstore.ErrTenantMoved)
		})
	}
}
