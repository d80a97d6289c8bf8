package console_test

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/console"
	"github.com/daybook-go/daybook/daybooktest"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/ops/browse"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/saga"
)

type (
	tabOpened struct {
		Guest string `privacy:"subject"`
		Name  string `privacy:"personal"`
	}
	tabCharged struct{ Cents int }
	printTab   struct{}
	tab        struct {
		greeting string
		totals   map[string]int
		guest    tabOpened
	}
)

var (
	tabEvents = eventstore.NewCatalog(
		eventstore.TypeOf[tabOpened]("tab.opened"), eventstore.TypeOf[tabCharged]("tab.charged", eventstore.RenameField(1, "Amount", "Cents")))
	tabType = aggregate.Define("tab", func(s tab, e any) tab {
		switch e := e.(type) {
		case tabOpened:
			s = tab{"Dear " + e.Name, map[string]int{}, e}
		case tabCharged:
			s.totals["EUR"] += e.Cents // panics unless the tab was opened
		}
		return s
	}, tabEvents)
	oldCharge = eventstore.EventData{Type: "tab.charged", ContentType: "application/json", Data: []byte(`{"Amount":70}`)}
)

func appendToTab(t *testing.T, app *daybook.App, id string, events ...eventstore.EventData) {
	t.Helper()
	_, err := app.Store().Append(t.Context(), eventstore.To(tabType.Stream(id), eventstore.AnyVersion, events...))
	livetest.Check(t, err)
}

func openTab(t *testing.T, app *daybook.App, id string) {
	t.Helper()
	e, err := tabEvents.Encode(tabOpened{"g1", "Secret Name"})
	livetest.Check(t, err)
	e.Metadata.Headers = map[string]string{"table": "by the window"}
	appendToTab(t, app, id, e)
}

func TestStreamPageShowsStateWithoutPersonalData(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	app := daybooktest.Start(t, daybook.Config{}, func(app *daybook.App) { daybook.Aggregate(app, tabType) }).App
	openTab(t, app, "1")
	for range 4 {
		appendToTab(t, app, "1", slices.Repeat([]eventstore.EventData{oldCharge}, 500)...)
	}
	b := visit(t, app, operator)
	b.get("stream?id=tab-1&version=1").want(200, `"Name": "[encrypted]"`, "Dear [encrypted]", "without their personal data", "by the window").lacks("Secret")
	b.get("stream?id=tab-1&version=1").want(200, `guest.Name "[not set]" "[encrypted]"`)
	b.get("stream?id=tab-1&version=3").want(200, `"Amount": 70`, `totals["EUR"]`, "<del>70</del> <ins>140</ins>", "version=26").lacks("Secret")
	b.get("stream?id=tab-1").want(200, "Replay 2,001 events", "version=1976").lacks("greeting")
	b.get("stream?id=tab-1&replay=1").want(200, "<ins>140000</ins>")
	b.get("stream?id=tab-1&version=2002").want(404, "last version is 2001")

	current, err := tabEvents.Encode(tabCharged{5})
	livetest.Check(t, err)
	appendToTab(t, app, "1", current)
	b.get("stream?id=tab-1").want(200, "2,001 tab.charged {", "2,002 tab.charged schema 2 {")

	last := eventstore.To(tabType.Stream("1"), eventstore.AnyVersion, current)
	last.Closes, last.PeriodStart = true, 1
	_, err = app.Store().Append(t.Context(), last)
	livetest.Check(t, err)
	b.get("stream?id=tab-1&version=3").want(200, "closed", "Period starts at version 2,003", "<del>70</del> <ins>140</ins>")

	appendToTab(t, app, "unopened", oldCharge)
	b.get("stream?id=tab-unopened").want(200, "panicked at version 1", `"Amount": 70`)
	appendToTab(t, app, "unknown", eventstore.EventData{Type: "tab.lost", Data: []byte("x")})
	b.get("stream?id=tab-unknown").want(200, "could not be computed")

	b = visit(t, app, viewer)
	stream := b.get("stream?id=tab-1&version=1").want(200, "permission").lacks("Guest", "Amount", "greeting", "by the window")
	b.get(stream.linkTo("trace?")).want(200, "tab.opened").lacks("Guest")
}

func TestStreamLinksWorkForAnyID(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	app, _ := emptyApp(t)
	b := visit(t, app, operator)
	b.get("streams").want(200, "No streams yet")
	b.get("search?q=812").want(200, "Nothing found")
	b.get("trace?id=812").want(200, "No events have")
	b.get("stream?id=tab-812").want(404)
	for _, address := range []string{"trace", "trace?id=x&from=9", "stream?id=812", "streams?category=a-b"} {
		b.get(address).want(400)
	}
	for _, id := range []string{"a/../b", "..", "two  words ", "100%2F+&x=#?;", "Zoë 注文", `<img src=x>"'\{,}`} {
		e := oldCharge
		e.Metadata.CorrelationID = "c" + id
		appendToTab(t, app, id, e)
		for _, address := range []string{"search?q=", "streams?category=tab&prefix="} {
			list := b.get(address + url.QueryEscape(id)).lacks("<img src=x>")
			stream := b.get(list.linkTo("stream?")).want(200, "<h1>tab-"+id+"</h1>", "needs the application's code").lacks("<img src=x>")
			b.get(stream.linkTo("trace?")).want(200, ">tab-"+id+"<").lacks("<img src=x>")
		}
	}
}

func TestSearchAndTraceFindAStuckSaga(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	type state struct{ Tab string }
	var cfg daybook.Config
	cfg.Commands.Attempts, cfg.Sagas.LocalBudget = 1, -1 // the trace is also built from the commands in the outbox
	app := daybooktest.Start(t, cfg, func(app *daybook.App) {
		daybook.Command(app, "tab.charge", daybook.Aggregate(app, tabType), func(c tabCharged, _ tab) ([]any, error) { return []any{c}, nil })
		daybook.Handle(app, "tab.print", func(context.Context, string, printTab) (bus.Reply, error) {
			return bus.Reply{}, errors.New("out of paper")
		}, bus.WithoutKey(), bus.CallsOut())
		app.Sagas(saga.Define(saga.Process[state]{
			Name: "billing", Version: 1, Events: tabEvents,
			Start: saga.StartOn(func(e saga.Event[tabOpened]) state { return state{e.Stream.ID} }),
			Steps: []saga.Step[state]{
				{Name: "charge", Do: saga.Send(func(s state) (string, tabCharged) { return s.Tab, tabCharged{5} }), Pivot: true},
				{Name: "print", Do: saga.Send(func(s state) (string, printTab) { return s.Tab, printTab{} }), Retry: saga.Retry{Attempts: 2, Base: time.Millisecond}},
			},
		}))
	})
	openTab(t, app.App, "812") // without a correlation ID
	livetest.Until(t, app.Pool, "the saga is stuck", `SELECT EXISTS (SELECT FROM daybook.sagas WHERE stuck <> '')`)
	id := livetest.QueryValue[string](t, app.Pool, `SELECT correlation_id FROM daybook.sagas`)
	b := visit(t, app.App, console.User{Role: console.Viewer, Payloads: true})
	for _, address := range []string{"search?q=812", "search?q=Tab+812", "search?q=tab-812", "search?q=" + id, "stream?id=tab-812", "trace?id=" + id} {
		b.get(address).want(200, "billing 812 stuck print", "out of paper", "saga?key=812&run=1&saga=billing", "stream?id=tab-812")
	}
	b.get("saga?saga=billing&key=812").want(200, "print: failed 2 times").lacks("refused")
	tx, err := app.Pool.Begin(t.Context()) // the workers must not see the deletion below
	livetest.Check(t, err)
	defer func() { _ = tx.Rollback(t.Context()) }()
	for _, want := range []string{
		"0 tab.opened, 1 tab.charge, 2 tab.charged, 2 tab.print", // the reply to tab.charge caused tab.print
		"0 tab.opened, 1 tab.charge, 2 tab.charged, 1 tab.print", // without the outbox, only the saga is known
	} {
		trace, err := browse.Reader{DB: tx}.Trace(t.Context(), browse.TraceQuery{ID: id, Scan: 1000, Limit: 10})
		var nodes []string
		for _, n := range trace.Nodes {
			nodes = append(nodes, fmt.Sprint(n.Depth, " ", n.Type))
		}
		if got := strings.Join(nodes, ", "); err != nil || got != want {
			t.Errorf("%v\n got %s\nwant %s", err, got, want)
		}
		livetest.Exec(t, tx, `DELETE FROM daybook.outbox`)
	}
	appendToTab(t, app.App, "unrelated", oldCharge)
	charged := livetest.QueryValue[int64](t, app.Pool, `SELECT position FROM daybook.events WHERE stream_id = 'tab-812' AND version = 2`)
	for scan, want := range map[int64]string{
		charged:     "tab.charge done, tab.print failed",
		charged - 1: "tab.charge done its events, if any, are outside this range, tab.print failed",
	} {
		trace, err := browse.Reader{DB: tx}.Trace(t.Context(), browse.TraceQuery{ID: id, From: 1, Scan: scan, Limit: 10})
		var commands []string
		for _, n := range trace.Nodes {
			if n.Step != nil {
				commands = append(commands, strings.TrimSpace(n.Type+" "+n.Step.State+" "+n.Note))
			}
		}
		if got := strings.Join(commands, ", "); err != nil || trace.Complete || got != want {
			t.Errorf("%d positions: %v, complete %v\n got %s\nwant %s", scan, err, trace.Complete, got, want)
		}
	}
	livetest.Check(t, tx.Rollback(t.Context()))
	e := oldCharge
	e.Metadata.CorrelationID = id
	appendToTab(t, app.App, "other", e)
	b.get("stream?id=tab-other").want(200, "billing 812 stuck")
}

func TestIncompleteTraceOffersToContinue(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	app, pool := emptyApp(t)
	e := oldCharge
	e.Metadata.CorrelationID = "old"
	appendToTab(t, app, "1", e)
	livetest.Exec(t, pool, `SELECT setval('daybook.log_position', 150000)`)
	appendToTab(t, app, "2", oldCharge)
	b := visit(t, app, operator)
	b.get("trace?id=old").want(200, "may be incomplete", "--index-correlations", "trace?from=1&id=old").lacks("tab-1")
	b.get(b.get("stream?id=tab-1").linkTo("trace?")).want(200, "tab-1", "Search later")
	b.get(b.get("search?q=old").want(200, "covered positions").linkTo("trace?")).want(200, "tab-1").lacks("incomplete")
}

func TestPartialTraceListsSagaCommands(t *testing.T) {
	testscale.Long(t)
	d := newDepot(t)
	d.broken.Store(true)
	stop := d.install(d.delivery)()
	d.order("812")
	d.until(`SELECT EXISTS (SELECT FROM daybook.sagas WHERE stuck <> '')`)
	stop()
	livetest.Exec(t, d.pool, `DELETE FROM daybook.outbox`)
	d.get("stream?id=parcel-812").want(200, "delivery 812 pay done").lacks("outside this range")
	livetest.Exec(t, d.pool, `SELECT setval('daybook.log_position', 50000)`)
	d.order("813")
	d.get("stream?id=parcel-812").want(200, "may be incomplete", "delivery 812 ship refused the <carrier> is closed", "pay done its events, if any, are outside this range")
}

func TestStreamPageShowsADeletion(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	app := daybooktest.Start(t, daybook.Config{}, func(app *daybook.App) { daybook.Aggregate(app, tabType) }).App
	openTab(t, app, "1")
	_, err := app.DeleteStream(t.Context(), tabType.Stream("1"), "support", "ticket 7")
	livetest.Check(t, err)
	b := visit(t, app, operator)
	b.get("stream?id=tab-1").want(200, "was deleted", "support", "ticket 7").lacks("by the window")
	b.get("streams?category=tab").want(200, "tab-1 deleted").lacks("0001")
}
