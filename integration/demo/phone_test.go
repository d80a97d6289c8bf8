//go:build unix

package demo

import (
	"context"
	"errors"
	"log/slog"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/console"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres/postgrestest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/saga"
	"github.com/daybook-go/daybook/saga/schedule"
)

// These names have no place at which a browser would wrap them.
const (
	longName    = "internationalwarehousereplenishment"
	longStep    = "requestcustomsclearancefromthebroker"
	longEvent   = "shipment.international_consignment_handed_over_to_carrier"
	longCommand = "shipment.notify_consignee_about_outstanding_import_duties"
	longKey     = "0190f5fe7c007a0080000000000000010190f5fe7c007a008000000000000002"
)

var errLong = errors.New(`Post "https://carrier.example/` + strings.Repeat("consignments", 12) + `": ` + strings.Repeat("the upstream server is unavailable; ", 8))

type (
	handedOver struct{ ConsigneeReferenceNumberAtTheCustomsOffice string }
	notify     struct{}
	clearance  struct{ Number string }
)

// startLongNames serves the console of an App whose saga, view, job and commands fail with errLong until repaired is set.
func startLongNames(t *testing.T, repaired *atomic.Bool) (*browser, *daybook.App, *pgxpool.Pool) {
	fail := func() error {
		if repaired.Load() {
			return nil
		}
		return bus.Permanent(errLong)
	}
	db := postgrestest.Empty(t)
	app := daybook.New(db, daybook.Config{Logger: slog.New(slog.DiscardHandler), Projections: projection.Config{Attempts: 1}})
	t.Cleanup(app.Close)
	events := eventstore.NewCatalog(eventstore.TypeOf[handedOver](longEvent))
	daybook.Aggregate(app, aggregate.Define("shipment", func(n int, _ handedOver) int { return n + 1 }, events))
	daybook.Handle(app, longCommand, func(context.Context, string, notify) (bus.Reply, error) { return bus.Reply{}, fail() }, bus.WithoutKey())
	succeed := func(context.Context, clearance, saga.Invocation) (int, error) { return 0, nil }
	request := func(context.Context, clearance, saga.Invocation) (clearance, error) { return clearance{}, fail() }
	app.Sagas(saga.Define(saga.Process[clearance]{
		Name: longName, Version: 1, Events: events,
		Start: saga.StartOn(func(saga.Event[handedOver]) clearance { return clearance{} }),
		Steps: []saga.Step[clearance]{
			{Name: "pay", Do: saga.Call(succeed, nil), Pivot: true},
			{Name: longStep, Do: saga.Call(request, func(_, result clearance) clearance { return result })},
		},
	}))
	app.Project(projection.View[string, int]{Name: longName, Version: 1, Events: events,
		Folds: []projection.Fold[string, int]{projection.On(projection.ByStream, func(int, projection.Event[handedOver]) int { panic(errLong) })}})
	app.Schedule(schedule.Job{Name: longName, Cron: "* * * * * *", Missed: schedule.Once, Run: func(context.Context, schedule.Firing) error { return fail() }})
	check(t, app.Migrate(t.Context()))
	livetest.Start(t, func(ctx context.Context) error { return app.Run(ctx) })

	event, err := events.Encode(handedOver{longKey})
	check(t, err)
	_, err = app.Store().Append(t.Context(), eventstore.To(eventstore.NewStreamID("shipment", longKey), eventstore.AnyVersion, event))
	check(t, err)

	ui, err := console.New(app, console.Config{Authorize: admit(console.User{Name: longName, Role: console.Operator, Payloads: true})})
	check(t, err)
	t.Cleanup(ui.Close)
	server := httptest.NewServer(ui)
	t.Cleanup(server.Close)
	return startBrowser(t, server.URL+"/"), app, db
}

// TestLongNames visits each page with long names and errors, which inspect checks at the widths of phones.
func TestLongNames(t *testing.T) {
	var repaired atomic.Bool
	b, app, db := startLongNames(t, &repaired)
	command, err := app.Enqueue(t.Context(), longKey, notify{})
	check(t, err)
	_, err = app.Enqueue(t.Context(), "unwanted", notify{})
	check(t, err)
	const instance = "saga?saga=" + longName + "&key=" + longKey
	livetest.Until(t, db, "the saga has started", "SELECT count(*) = 1 FROM daybook.sagas")
	for _, page := range []struct{ name, path, selector, want string }{
		{"saga", instance, "#explanation a.button", "Retry"},
		{"sagas", "sagas", "#instances", "carrier.example"},
		{"commands", "commands", "#commands a.button", "Retry"},
		{"deadletters", "deadletters", "#causes a.button", "Redrive"},
		{"projections", "projections", "main", "1 parked"},
		{"projection", "projection?name=" + longName, "a.button", "Rebuild"},
		{"schedules", "schedules", "#jobs", longName},
		{"schedule", "schedule?job=" + longName, "main", "carrier.example"},
		{"streams", "streams", "main", longKey},
		{"stream", "stream?id=shipment-" + longKey, "main", "carrier.example"},
		{"events", "events", "#events", longEvent},
		{"event-types", "event-types", "#types", "ConsigneeReferenceNumber"},
		{"search", "search?q=" + longKey, "main", "carrier.example"},
		{"results", "results", "#results", longName},
		{"findings", "findings", "#findings", ""},
		{"tenants", "tenants", "#tenants", ""},
		{"overview", "", "#headline a.button", ""},
	} {
		b.open(page.path)
		b.see(page.selector, page.want)
		b.inspect("long-" + page.name)
	}
	b.open("deadletters")
	b.click("#letters a", "")
	b.inspect("long-deadletter")

	t.Log("filter the events, and follow one to its trace")
	b.click(".sidebar a", "Events")
	b.fill("[name=since]", "1h")
	b.click("#events button", "Filter")
	b.click("#events a", "^Trace")
	b.inspect("long-trace")

	t.Log("record the step's result, after two mistakes")
	b.open(instance)
	b.click("a.button", "^Record result")
	b.fill("#payload", "{Number: 7}")
	b.fill("#reason", "cleared by phone")
	for _, mistake := range []struct{ notice, correction string }{{"Result is not JSON", `{"Number": 7}`}, {"did not accept", `{"Number": "C-7"}`}} {
		b.click("#confirm", "")
		b.see("[role=alert]", mistake.notice)
		b.see("#payload", "Number.*7")
		if got := b.problems(); !strings.Contains(got, "status of 40") {
			t.Errorf("the browser reports %q, want a rejected form", got)
		}
		b.inspect("long-answer")
		evaluate[string](b, `document.querySelector("#payload").value = ""`)
		b.fill("#payload", mistake.correction)
	}
	b.click("#confirm", "")
	b.see(".heading .badge", "^completed$")
	b.see("#state", "C-7")

	t.Log("dismiss one failed command; find the other by its ID and retry it")
	b.click(".sidebar a", "Commands")
	b.navigate("#commands tr", "unwanted[^]*failed", `querySelector("td a").click()`)
	b.act("dismiss", "sent twice")
	repaired.Store(true)
	b.fill("#search", command.String())
	b.navigate("#search", "", "form.requestSubmit()")
	b.click("#commands a", longCommand)
	b.inspect("long-command")
	b.act("retry", "the carrier is back")
	b.see(".heading .badge", "^done$")
	b.click(".sidebar a", "Activity")
	for _, reason := range []string{"cleared by phone", "sent twice", "the carrier is back"} {
		b.see("main tr", reason+"[^]*done")
	}
	b.inspect("long-activity")

	t.Log("failing appends lead from the overview to the process")
	livetest.Exec(t, db, `CREATE FUNCTION deny() RETURNS trigger LANGUAGE plpgsql AS $$BEGIN RAISE disk_full USING MESSAGE = '`+errLong.Error()+`'; END$$;
		CREATE TRIGGER deny BEFORE INSERT ON daybook.events EXECUTE FUNCTION deny()`)
	if _, err := app.Store().Append(t.Context(), eventstore.To(eventstore.NewStreamID("shipment", "2"), eventstore.AnyVersion,
		eventstore.EventData{ID: uuid.New(), Type: longEvent, SchemaVersion: 1, ContentType: eventstore.JSON.ContentType(), Data: []byte("{}")})); err == nil {
		t.Fatal("the append succeeded")
	}
	b.click(".sidebar a", "Overview")
	b.click("#headline a", "View workers")
	b.see("main", "disk full[^]*carrier.example")
	evaluate[bool](b, `document.querySelector("details").open = true`)
	b.inspect("long-workers")
}
