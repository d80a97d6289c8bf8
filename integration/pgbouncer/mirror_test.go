package pgbouncer

import (
	"context"
	"errors"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/mirrortest"
	"github.com/daybook-go/daybook/projection"
)

func TestMirrorBehindPooler(t *testing.T) {
	cfg, err := pgxpool.ParseConfig(serve(t))
	check(t, err)
	_, err = postgres.DetectPooler(t.Context(), cfg)
	check(t, err)
	pool := livetest.Connect(t, cfg)
	var target mirrortest.Target[string, apptest.Order]
	target.Before(func(_ context.Context, batch []projection.Change[string, apptest.Order]) error {
		for _, c := range batch {
			if c.Key == "bad" && !c.Deleted {
				return errors.New("invalid document")
			}
		}
		return nil
	})
	search := projection.NewMirror("search", apptest.OrderStatus, target.Apply)
	app := apptest.Start(t, apptest.New(t, pool, func(app *daybook.App) {
		apptest.RegisterOrders(app)
		app.Project(apptest.OrderStatus)
		app.Mirror(search)
	}))
	ctx, cancel := context.WithTimeout(t.Context(), 2*livetest.Timeout)
	defer cancel()
	wantOnlyTheGoodRow := func() {
		t.Helper()
		if rows := target.Rows(""); len(rows) != 1 || rows["good"].Status != "placed" {
			t.Errorf("the target has %v", rows)
		}
	}
	apptest.PlaceOrder(t, app, "bad")
	check(t, search.WaitFor(ctx, pool, apptest.PlaceOrder(t, app, "good").Token))
	wantOnlyTheGoodRow()

	target.Clear()
	check(t, search.Resend(ctx, pool))
	_, err = app.DeleteStream(ctx, apptest.OrderType.Stream("bad"), "support", "test")
	check(t, err)
	wantOnlyTheGoodRow()
}
