//go:build unix

package demo

import (
	"context"
	"errors"
	"fmt"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/console"
	"github.com/daybook-go/daybook/eventstore/postgres/postgrestest"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/mirrortest"
	"github.com/daybook-go/daybook/projection"
)

func TestConsoleShowsAMirror(t *testing.T) {
	type change = projection.Change[string, apptest.Order]
	var search, cache mirrortest.Target[string, apptest.Order]
	search.Before(func(_ context.Context, batch []change) error {
		if slices.ContainsFunc(batch, func(c change) bool { return strings.HasPrefix(c.Key, "0") }) {
			return errors.New(`search API: 400: the field "cents" is out of range`)
		}
		return nil
	})
	app := apptest.Start(t, apptest.NewWithTenants(t, postgrestest.Empty(t), func(app *daybook.App) {
		apptest.RegisterOrders(app)
		app.Project(apptest.OrderStatus)
		app.Mirror(projection.NewMirror("search", apptest.OrderStatus, search.Apply))
		app.Mirror(projection.NewMirror(longName, apptest.OrderStatus, cache.Apply))
	}))
	acme := apptest.AddTenant(t, app, "acme")
	for _, key := range []string{"0812", longKey, "813", "814"} {
		_, err := app.Send(acme, key, apptest.Place{Cents: 5})
		check(t, err)
	}
	ui, err := console.New(app, console.Config{Authorize: admit(console.User{Name: "ann", Role: console.Operator, Payloads: true})})
	check(t, err)
	t.Cleanup(ui.Close)
	server := httptest.NewServer(ui)
	t.Cleanup(server.Close)
	b := startBrowser(t, server.URL+"/")

	b.open("")
	b.see("#headline", "^Mirror search has failed to send 2 rows of view order_status[^]*out of range")
	b.inspect("mirror-overview")
	b.click("#headline a", "View mirror")
	b.see("#failed tr", `0812[^]*acme[^]*GMT\+5:30`)
	b.inspect("mirror-failing")
	b.click(".sidebar a", "Mirrors")
	b.inspect("mirror-list")

	search.Fail(nil)
	check(t, apptest.WaitIdle(t, app))
	search.Clear()
	b.click("#mirrors a", "^search$")
	b.act("Resend", "the index was lost")
	eventually(t, func() error {
		if rows := search.Rows("acme"); len(rows) != 4 {
			return fmt.Errorf("the target has %v", rows)
		}
		return nil
	})
	b.see("#backlog dd", "^Done$")
	b.inspect("mirror-resent")
}
