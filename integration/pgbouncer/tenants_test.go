//go:build unix

package pgbouncer

import (
	"context"
	"sync"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/projection"
)

// The clients share server connections, with their settings and prepared statements.
func TestSQLSeesOneTenantBehindPooler(t *testing.T) {
	type paid struct{ Cents int64 }
	events := eventstore.NewCatalog(eventstore.TypeOf[paid]("till.paid"))
	for name, serve := range map[string]func(*testing.T) string{"prepared": servePrepared, "unprepared": serveUnprepared} {
		t.Run(name, func(t *testing.T) {
			pool := adapter(postgres.DetectPooler).connect(t, serve(t))
			app := daybook.New(pool, daybook.Config{Tenants: true})
			t.Cleanup(app.Close)
			tills := daybook.Aggregate(app, aggregate.Define("till", func(n int, _ paid) int { return n }, events))
			app.Project(projection.Projection{
				Name: "takings", Version: 1, Events: events, Tables: []string{"takings"},
				Setup: func(ctx context.Context, tx pgx.Tx) error {
					_, err := tx.Exec(ctx, "CREATE TABLE takings (tenant text, total bigint)")
					return err
				},
				Handlers: []projection.Handler{projection.Handle(func(ctx context.Context, tx pgx.Tx, e projection.Event[paid]) error {
					_, err := tx.Exec(ctx, "INSERT INTO takings SELECT $1, $2::bigint + coalesce(max(total), 0) FROM takings", e.Metadata.Tenant, e.Payload.Cents)
					return err
				})},
			})
			check(t, app.Migrate(t.Context()))
			livetest.Start(t, func(ctx context.Context) error { return app.Run(ctx) })
			want := map[context.Context]int64{daybook.AllTenants(t.Context()): 507}
			for tenant, cents := range map[string]int64{"acme": 500, "globex": 7} {
				check(t, app.Tenants().Add(t.Context(), tenant))
				ctx := daybook.WithTenant(t.Context(), tenant)
				_, err := tills.Handle(ctx, "1", func(int) ([]paid, error) { return []paid{{cents}}, nil })
				check(t, err)
				want[ctx] = cents
			}
			check(t, app.WaitIdle(t.Context()))

			const sumSQL = "SELECT sum(total)::bigint FROM readmodels.takings"
			var readers sync.WaitGroup
			for ctx, cents := range want {
				readers.Go(func() {
					for range 100 {
						var got int64
						if err := app.SQL(pool).QueryRow(ctx, sumSQL).Scan(&got); err != nil || got != cents {
							t.Errorf("got %d, %v, want %d", got, err, cents)
							return
						}
						if err := pool.QueryRow(ctx, sumSQL).Scan(&got); !pgsql.Is(err, "DB014") {
							t.Errorf("a statement without a tenant: got %d, %v, want a refusal", got, err)
							return
						}
					}
				})
			}
			readers.Wait()
		})
	}
}
