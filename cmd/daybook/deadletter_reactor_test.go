package main

import (
	"context"
	"errors"
	"testing"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/saga"
)

func TestRedriveOfAReactorSaysWhatSuccessMeans(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	type receipt struct{}
	pool := pgtest.New(t)
	reactor := saga.NewReactor("receipts", apptest.Events, saga.When(func(e saga.Event[apptest.Placed]) (string, receipt) { return e.Stream.ID, receipt{} }))
	app := apptest.New(t, pool, func(app *daybook.App) {
		daybook.Handle(app, "mail.receipt", func(context.Context, string, receipt) (bus.Reply, error) {
			return bus.Reply{}, bus.Permanent(errors.New("no template"))
		}, bus.WithoutKey())
		apptest.WithSagas(reactor)(app)
	})
	livetest.Check(t, app.Migrate(t.Context()))
	livetest.Start(t, func(ctx context.Context) error { return app.Run(ctx) })
	apptest.PlaceOrder(t, app, "1")
	livetest.Until(t, pool, "the reply is parked", `SELECT count(*) = 1 FROM daybook.letters WHERE state = 'parked'`)

	out, errOut, err := runInteractive(t.Context(), "", "deadletter", "redrive", "--consumer", "saga-receipts-replies", "--wait", "--database", pgtest.URL(pool))
	livetest.Check(t, err)
	wantContains(t, out, "done: 1 of 1 succeeded")
	wantContains(t, errOut, "were sent again", "becomes a new dead letter")
	livetest.Until(t, pool, "there is a new dead letter", `SELECT count(*) = 2 FROM daybook.letters`)
}
