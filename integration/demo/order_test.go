//go:build unix

package demo

import (
	"net/http/httptest"
	"testing"

	"github.com/daybook-go/daybook/console"
	"github.com/daybook-go/daybook/eventstore/postgres/postgrestest"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
)

func TestConsoleShowsEverythingAboutAnOrder(t *testing.T) {
	app := apptest.Start(t, apptest.New(t, postgrestest.Empty(t), apptest.RegisterBusyOrders))
	const key = "7c9e6679-7425-40de-944b-e07fc1f90ae7"
	apptest.BusyOrder(t, t.Context(), app, "812", key)
	check(t, apptest.WaitIdle(t, app))
	ui, err := console.New(app, console.Config{Authorize: admit(console.User{Name: "ann", Role: console.Operator, Payloads: true})})
	check(t, err)
	t.Cleanup(ui.Close)
	server := httptest.NewServer(ui)
	t.Cleanup(server.Close)
	b := startBrowser(t, server.URL+"/")

	b.open("search?q=" + key)
	b.see("#requests tr", `refused[^]*order_cancelled`)
	b.inspect("order-request")
	b.click("#requests a", "^order-812$")
	b.until("five sagas", `document.querySelectorAll("#related-sagas tbody tr").length == 5`)
	b.inspect("order-search")
	b.click("#streams a", "^order-812$")
	b.until("five sagas", `document.querySelectorAll("#related-sagas tbody tr").length == 5`)
	b.see("#commands tr", `order.advance[^]*refused`)
	b.see("#requests tr", key)
	b.inspect("order-stream")
	b.click("#related-sagas a", "^fulfil 812$")
	b.until("the children are unfolded", `[...document.querySelectorAll("#tree details")].map(d => d.open = true).length == 3`)
	b.click(`#tree a[href*="north"]`, "^Timeline of this child$")
	b.see("#timeline h2", "^Timeline of seller:north$")
	b.until("only that child", `!document.querySelector("#timeline").innerText.includes("south")`)
	b.until("the page is at its top", `scrollTo(0, 0), scrollY == 0`)
	b.inspect("order-child")
}
