package tenants

import (
	"context"
	"errors"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/snapshot"
)

func wantIs(t *testing.T, err, want error) {
	t.Helper()
	if !errors.Is(err, want) {
		t.Errorf("got error %v, want %v", err, want)
	}
}

func TestStoreSeparatesTenants(t *testing.T) {
	t.Parallel()
	pool := pgtest.New(t)
	var orders *aggregate.Repository[apptest.Order, apptest.Event]
	app := apptest.NewWithTenants(t, pool, func(app *daybook.App) {
		typ := aggregate.Define("order", apptest.Order.Evolve, apptest.Events, aggregate.PartitionedBy(func(id string) string { return "cart-" + id }))
		orders = daybook.Aggregate(app, typ, app.Snapshots(snapshot.Every(1)), aggregate.WithCache(1<<20))
		daybook.Command(app, "order.place", orders, apptest.Place.Decide)
	})
	livetest.Check(t, app.Migrate(t.Context()))
	acme, globex := apptest.AddTenant(t, app, "acme"), apptest.AddTenant(t, app, "globex")
	short := apptest.OrderType.Stream("42")
	place := func(ctx context.Context, id string) error {
		_, err := app.Send(ctx, id, apptest.Place{Cents: 1})
		return err
	}

	t.Run("equal IDs and keys", func(t *testing.T) {
		for _, repeated := range []bool{false, true} {
			for cents, ctx := range map[int64]context.Context{100: acme, 200: globex} {
				reply, err := app.Send(ctx, "42", apptest.Place{Cents: cents}, bus.WithKey("k"), bus.InScope(strings.Repeat("s", 200)))
				if err != nil || reply.Stream != short || reply.Version != 1 || reply.Repeated != repeated {
					t.Errorf("got %+v, %v, want version 1 of %s, repeated %t", reply, err, short, repeated)
				}
				livetest.Check(t, orders.Snapshots().Drain(ctx))
				if got, err := orders.Load(ctx, "42"); err != nil || got.State.Cents != cents {
					t.Errorf("loaded %+v, %v, want %d cents", got, err, cents)
				}
			}
		}
	})
	t.Run("raw and decoded events", func(t *testing.T) {
		var raw []eventstore.RecordedEvent
		for e, err := range app.Store().ReadAll(acme, eventstore.Position{}, eventstore.Filter{}) {
			livetest.Check(t, err)
			raw = append(raw, e)
		}
		if len(raw) != 1 || raw[0].Stream.String() != "order-acme/42" || raw[0].PartitionKey != "cart-acme/42" {
			t.Fatalf("got %+v, want one event of order-acme/42 with the key cart-acme/42", raw)
		}
		if e, err := eventstore.DecodeAs[apptest.Placed](apptest.Events, raw[0]); err != nil || e.Stream != short {
			t.Errorf("decoded %+v, %v, want stream %s", e, err, short)
		}
	})
	t.Run("unit of work", func(t *testing.T) {
		receipt, err := aggregate.Transact(acme, app.Store(), func(w *aggregate.Work) error {
			return errors.Join(orders.Preload(w, "42"), orders.In(w, "42").Decide(apptest.Pay{}.Decide))
		})
		if err != nil || receipt.Versions[short] != 2 {
			t.Errorf("got %+v, %v, want version 2 of %s", receipt, err, short)
		}
	})
	t.Run("another tenant's stream", func(t *testing.T) {
		if got, err := orders.Load(globex, "acme/42"); err != nil || got.Exists() {
			t.Errorf("loaded %+v, %v, want no aggregate", got, err)
		}
		for _, stream := range []eventstore.StreamID{short, short.InTenant("acme")} {
			_, err := app.Store().Append(globex, eventstore.To(stream, eventstore.AnyVersion, eventstore.EventData{Type: "x"}))
			wantIs(t, err, eventstore.ErrInvalid)
			for _, err = range app.Store().ReadStream(globex, stream, eventstore.Range{}) {
			}
			wantIs(t, err, eventstore.ErrInvalid)
		}
	})
	t.Run("missing and unknown tenants", func(t *testing.T) {
		for name, want := range map[string]error{"": eventstore.ErrNoTenant, "Acme": eventstore.ErrUnknownTenant, "acme/4\x00": eventstore.ErrUnknownTenant} {
			ctx := daybook.WithTenant(acme, name)
			_, err := orders.Load(ctx, "42")
			wantIs(t, err, want)
			wantIs(t, place(ctx, "42"), want)
		}
		wantIs(t, app.Tenants().Add(acme, "a/b"), eventstore.ErrInvalid)
		wantIs(t, app.Tenants().Suspend(acme, "initech", "ops", "typo"), eventstore.ErrUnknownTenant)
	})
	t.Run("suspension", func(t *testing.T) {
		old, err := pool.BeginTx(acme, pgx.TxOptions{IsoLevel: pgx.RepeatableRead})
		livetest.Check(t, err)
		defer old.Rollback(acme)
		const insert = `INSERT INTO daybook.events (version, id, partition, flags, stream_id, type, tenant, data)
			VALUES (1, gen_random_uuid(), 0, $1, $2, 'x', 'acme', '')`
		_, err = old.Exec(acme, `SELECT FROM daybook.tenants`)
		livetest.Check(t, errors.Join(err, app.Tenants().Suspend(acme, "acme", "ops", "unpaid")))
		_, err = old.Exec(acme, insert, eventstore.FlagTenant, "order-acme/7")
		apptest.WantError(t, err, "40001")
		_, err = pool.Exec(acme, insert, eventstore.FlagTenant, "order-acme/7")
		apptest.WantError(t, err, "is suspended")
		_, err = orders.Load(acme, "42")
		wantIs(t, err, eventstore.ErrTenantSuspended)
		wantIs(t, place(acme, "7"), eventstore.ErrTenantSuspended)
		livetest.Check(t, errors.Join(place(globex, "7"), app.Tenants().Resume(acme, "acme", "ops", "paid"), place(acme, "7")))
		_, err = pool.Exec(acme, insert, 0, "order-acme/8") // as an earlier release appends
		apptest.WantError(t, err, "set Config.Tenants")
	})
	t.Run("an App without tenants", func(t *testing.T) {
		other := apptest.New(t, pool, func(*daybook.App) {})
		_, err := other.Open(t.Context())
		apptest.WantError(t, err, "the store has tenants")
		apptest.WantError(t, other.Migrate(t.Context()), "the store has tenants")
	})
}

func TestStoreWithEventsRefusesTenants(t *testing.T) {
	t.Parallel()
	pool := pgtest.New(t)
	register := func(app *daybook.App) { apptest.RegisterOrders(app) }
	single := apptest.New(t, pool, register)
	reply, err := single.Send(daybook.WithTenant(t.Context(), "acme"), "acme/42", apptest.Place{Cents: 1})
	if err != nil || reply.Stream.ID != "acme/42" {
		t.Fatalf("got %+v, %v, want the ID unchanged", reply, err)
	}
	apptest.WantError(t, single.Tenants().Add(t.Context(), "acme"), "set Config.Tenants")
	apptest.WantError(t, apptest.NewWithTenants(t, pool, register).Migrate(t.Context()), "Tenants.Adopt")
}
