//go:build unix

package demo

import (
	"log/slog"
	"net/http/httptest"
	"testing"

	"github.com/chromedp/cdproto/emulation"
	"github.com/chromedp/chromedp"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/console"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres/postgrestest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
)

func TestTimesShowInTheReadersZone(t *testing.T) {
	db := postgrestest.Empty(t)
	app := daybook.New(db, daybook.Config{Logger: slog.New(slog.DiscardHandler)})
	t.Cleanup(app.Close)
	check(t, app.Migrate(t.Context()))
	record := func(key, at string) {
		_, err := app.Store().Append(t.Context(), eventstore.To(eventstore.NewStreamID("order", key), eventstore.NoStream,
			eventstore.EventData{Type: "order." + key, Data: []byte("{}")}))
		check(t, err)
		livetest.Exec(t, db, `SET session_replication_role = replica;
			UPDATE daybook.events SET recorded_at = '`+at+`' WHERE type = 'order.`+key+`'; RESET session_replication_role`)
	}
	ui, err := console.New(app, console.Config{Authorize: admit(console.User{Name: "ann", Role: console.Viewer})})
	check(t, err)
	t.Cleanup(ui.Close)
	server := httptest.NewServer(ui)
	t.Cleanup(server.Close)
	b := startBrowser(t, server.URL+"/")

	record("winter", "2026-01-31T20:00:00Z")
	b.open("events")
	b.see(`time[title="2026-01-31 20:00:00.000 UTC"]`, `^2026-02-01 01:30:00 GMT\+5:30$`)

	t.Log("a refresh converts a new row, and keeps the old one converted")
	record("summer", "2026-07-01T12:00:00Z")
	b.see("time", `^2026-07-01 17:30:00 GMT\+5:30$`)
	b.see("time", `^2026-02-01 01:30:00 GMT\+5:30$`)
	b.inspect("times")

	t.Log("an age has both times on hover")
	b.open("streams")
	b.see(`time[title^="2026-02-01 01:30:00 GMT+5:30"][title$="2026-01-31 20:00:00.000 UTC"]`, "ago$")

	t.Log("each time has the offset of its own date, also one that is typed")
	_, err = chromedp.Call(b.ctx, emulation.SetTimezoneOverride, emulation.SetTimezoneOverrideParams{TimezoneID: "America/New_York"})
	check(t, err)
	b.open("events")
	b.see("time", `^2026-01-31 15:00:00 EST$`)
	b.see("time", `^2026-07-01 08:00:00 EDT$`)
	b.fill("[name=since]", "2026-01-31")
	b.fill("[name=until]", "2026-07-01 08:01")
	b.click("#events button", "Filter")
	b.see(`[name=since][value="2026-01-31T00:00:00-05:00"]`, "")
	b.see(`[name=until][value="2026-07-01T08:01:00-04:00"]`, "")
	b.see("#events tbody", "summer[^]*winter")

	t.Log("every form that the server takes is in the reader's zone, and a time can be copied from the page")
	for typed, sent := range map[string]string{
		"2026-07-01 7:59":              "2026-07-01T07:59:00-04:00",
		"2026-07-01T07:59:59.5":        "2026-07-01T07:59:59.5-04:00",
		"2026-07-01 08:00:00 EDT":      "2026-07-01T08:00:00-04:00",
		"2026-07-01 12:00:00.000 UTC":  "2026-07-01 12:00:00.000 UTC",
		"2026-07-01 17:30:00 GMT+5:30": "2026-07-01 17:30:00 GMT+5:30",
	} {
		b.open("events")
		b.fill("[name=since]", typed)
		b.click("#events button", "Filter")
		b.see(`[name=since][value="`+sent+`"]`, "")
		b.until("only the summer", `document.querySelectorAll("#events tbody tr").length == 1`)
		b.see("#events tbody", "summer")
	}
	for typed, want := range map[string]string{
		"2026-11-01 01:30:00 EDT": "2026-11-01T01:30:00-04:00", // the clock repeats this hour
		"2026-11-01 01:30:00 EST": "2026-11-01T01:30:00-05:00",
		"2026-07-01 08:00:00 PDT": "2026-07-01 08:00:00 PDT", // which the server refuses
		"1d":                      "1d",
	} {
		if got := evaluate[string](b, `withOffset("`+typed+`")`); got != want {
			t.Errorf("%s is sent as %s, want %s", typed, got, want)
		}
	}
}
