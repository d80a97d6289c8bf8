//go:build unix

package demo

import (
	"context"
	"errors"
	"log/slog"
	"net/http/httptest"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/console"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres/postgrestest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/saga"
	"github.com/daybook-go/daybook/saga/admin"
)

// The key of a sale says what happens to it.
type (
	sale          struct{ Key string }
	saleOpened    struct{}
	saleApproved  struct{}
	saleWithdrawn struct{}
	parcelRefused struct{}
	handOver      struct{}
)

var (
	saleEvents = eventstore.NewCatalog(eventstore.TypeOf[saleOpened]("sale.opened"), eventstore.TypeOf[saleApproved]("sale.approved"),
		eventstore.TypeOf[saleWithdrawn]("sale.withdrawn"))
	parcelEvents = eventstore.NewCatalog(eventstore.TypeOf[parcelRefused]("parcel.refused"))
)

func streamOf[E any]() saga.Key[E] {
	return saga.KeyOf(func(e saga.Event[E]) string { return e.Stream.ID })
}

func bySale[E any]() saga.Answer[sale] {
	return saga.OnKey(streamOf[E](), func(s sale, _ saga.Event[E]) sale { return s })
}

// failsFor returns a function step that fails for the sales with the given keys.
func failsFor(errs map[string]error) saga.Command[sale] {
	return callWith(func(s sale, _ string) error { return errs[s.Key] })
}

func registerSales(app *daybook.App) {
	parcels := daybook.Aggregate(app, aggregate.Define("parcel", func(n int, _ parcelRefused) int { return n + 1 }, parcelEvents))
	daybook.Command(app, "parcel.hand-over", parcels, func(handOver, int) ([]parcelRefused, error) { return []parcelRefused{{}}, nil })
	type answers = []saga.Answer[sale]
	ok, noMoney := succeeds[sale](), bus.Refuse("declined", errors.New("no money"))
	app.Sagas(saga.Define(saga.Process[sale]{
		Name: "sale", Version: 1, Events: eventstore.Join(saleEvents, parcelEvents),
		Start:    saga.StartOnKey(func(e saga.Event[saleOpened]) sale { return sale{e.Stream.ID} }, streamOf[saleOpened]()),
		CancelOn: answers{bySale[saleWithdrawn]()},
		Steps: []saga.Step[sale]{
			{Name: "reserve", Do: ok, Undo: failsFor(map[string]error{"undoing": bus.RetryAfter(5*time.Minute, errors.New("warehouse API: 503"))}), Deadline: time.Hour},
			{Name: "seller", Each: func(sale) []string { return nil }, Do: ok, Undo: ok, Deadline: time.Hour},
			{Name: "wrap", Optional: true, Do: failsFor(map[string]error{"withdrawn": bus.Refuse("no_paper", errors.New("no paper"))}), Undo: ok, Deadline: time.Hour},
			{
				Name: "review", If: func(s sale) bool { return strings.HasPrefix(s.Key, "w") }, Do: saga.Wait[sale](), Deadline: time.Hour,
				Earlier: saga.IgnoreEarlier, Succeeded: answers{bySale[saleApproved]()}, NothingToUndo: "only waits",
			},
			{Name: "pay", Undo: ok, Deadline: time.Hour, Do: failsFor(map[string]error{
				"declined": noMoney, "undoing": noMoney, "fault": bus.Permanent(errors.New("the API key has expired")),
				"silent": bus.RetryAfter(5*time.Minute, errors.New("the bank is down")),
			})},
			{Name: "label", Pivot: true, Retry: saga.Retry{Attempts: 5, Base: time.Millisecond}, Do: failsFor(map[string]error{"unknown": errors.New("carrier API: 503")})},
		},
	}), saga.Define(saga.Process[sale]{
		Name: "parcel", Version: 1, Events: eventstore.Join(saleEvents, parcelEvents),
		Start: saga.StartOnKey(func(e saga.Event[saleApproved]) sale { return sale{e.Stream.ID} }, streamOf[saleApproved]()),
		Steps: []saga.Step[sale]{{
			Name: "ship", Pivot: true, Do: saga.Send(func(s sale) (string, handOver) { return s.Key, handOver{} }),
			Succeeded: answers{saga.On(func(s sale, _ saga.Event[saleOpened]) sale { return s })},
			Refused:   answers{saga.On(func(s sale, _ saga.Event[parcelRefused]) sale { return s })},
		}},
	}))
}

func TestEveryPageTellsWhyASagaCompensates(t *testing.T) {
	db := postgrestest.Empty(t)
	app := daybook.New(db, daybook.Config{Logger: slog.New(slog.DiscardHandler), Sagas: saga.Config{Poll: 50 * time.Millisecond, LocalBudget: -1}})
	t.Cleanup(app.Close)
	registerSales(app)
	check(t, app.Migrate(t.Context()))
	livetest.Start(t, func(ctx context.Context) error { return app.Run(ctx) })
	record := func(key string, event any) {
		data, err := saleEvents.Encode(event)
		check(t, err)
		data.Metadata.CorrelationID = "request-" + key
		_, err = app.Store().Append(t.Context(), eventstore.To(eventstore.NewStreamID("sale", key), eventstore.AnyVersion, data))
		check(t, err)
	}
	for _, key := range strings.Fields("declined fault silent undoing unknown waiting waited withdrawn wrong") {
		record(key, saleOpened{})
	}
	record("803", saleApproved{})
	ui, err := console.New(app, console.Config{Authorize: admit(console.User{Name: "ann", Role: console.Operator, Payloads: true})})
	check(t, err)
	t.Cleanup(ui.Close)
	server := httptest.NewServer(ui)
	t.Cleanup(server.Close)
	b := startBrowser(t, server.URL+"/")

	livetest.Until(t, db, "four sales wait for a review", "SELECT count(*) = 4 FROM daybook.timers WHERE name LIKE '%review/deadline'")
	livetest.Until(t, db, "a payment has failed", `
SELECT count(*) = 1 FROM daybook.saga_commands c JOIN daybook.operations o ON o.id = c.command WHERE c.key = 'silent' AND o.failures > 0`)
	livetest.Exec(t, db, `UPDATE daybook.timers SET due_at = now(), visible_at = now() WHERE name LIKE '%waited%review/deadline' OR name LIKE '%silent%pay/deadline'`)
	record("withdrawn", saleWithdrawn{})
	b.open("saga?saga=sale&key=wrong")
	b.act("Cancel saga", "a duplicate")

	t.Log("a stuck step and its command have one count of attempts")
	b.open("saga?saga=sale&key=unknown")
	b.see("#steps .step", "label[^]*stuck[^]*5 failed attempts")
	b.open("command?id=" + livetest.QueryValue[string](t, db, "SELECT command::text FROM daybook.saga_commands WHERE step = 'label'"))
	b.see("dl.facts", `Failed attempts\s*5`)
	b.open("saga?saga=sale&key=unknown")
	b.click("a.button", "^Record result of label")
	evaluate[string](b, `document.getElementById("outcome").value = "refused"`)
	b.fill("#reason", "asked the carrier")
	b.click("#confirm", "")
	b.open("activity")
	b.see("main tr", `answer label \(it had no effect\)`)
	b.inspect("causes-activity")

	for _, c := range []struct{ saga, key, status, cause, problem string }{
		{"sale", "declined", "compensated", "pay was refused (declined: no money)", ""},
		{"sale", "waited", "compensated", "review missed its deadline (no outcome within 1h0m0s)", ""},
		{"sale", "silent", "compensated", "pay missed its deadline (no outcome within 1h0m0s)", ""},
		{"sale", "fault", "compensated", "pay was given up (permanent: the API key has expired)", ""},
		{"sale", "withdrawn", "compensated", "an event cancelled it (sale.withdrawn)", ""},
		{"sale", "wrong", "compensated", "an operator cancelled it (a duplicate)", ""},
		{"sale", "unknown", "compensated", "an operator recorded that label had no effect (asked the carrier)", ""},
		{"parcel", "803", "compensated", "ship was refused (parcel.refused)", ""},
		{"sale", "undoing", "retrying", "pay was refused (declined: no money)", "warehouse API: 503"},
		{"sale", "waiting", "running", "", "aiting (.* )?for an answer to review"},
	} {
		cause := regexp.QuoteMeta(c.cause)
		b.open("saga?saga=" + c.saga + "&key=" + c.key)
		b.see(".heading .badge", "^"+c.status+"$")
		b.see("#explanation", c.problem+"[^]*"+cause)
		b.inspect("causes-" + c.key)
		for _, list := range []string{"sagas?state=all", "search?q=" + c.key} {
			b.open(list)
			b.see("main tr", "^"+c.saga+" "+c.key+`\s+`+c.status+"[^]*"+c.problem+"[^]*"+cause)
		}
		if e, err := admin.Explain(t.Context(), db, c.saga, c.key); err != nil || e.Cause.String() != c.cause || !strings.Contains(e.Sentence, c.cause) {
			t.Errorf("%s is explained as %q, %v; want the cause %q", c.key, e, err, c.cause)
		}
	}
	b.open("search?q=undoing")
	b.inspect("causes-search")

	t.Log("only the cause is highlighted, and a step without items was not undone")
	b.open("saga?saga=sale&key=withdrawn")
	b.see("#steps li", `^seller\s+nothing to undo$`)
	b.until("no other cause", `!document.querySelector("#explanation blockquote")`)

	t.Log("a command whose answer is a refusal does not look like a success")
	for _, page := range []string{"saga?saga=parcel&key=803", "search?q=803", "trace?id=request-803"} {
		b.open(page)
		b.see("main tr", `parcel.hand-over[^]*refused`)
		b.until("no success", "!"+element("main tr .badge", "^done$"))
	}

	b.open("command?id=" + livetest.QueryValue[string](t, db, "SELECT command::text FROM daybook.saga_commands WHERE step = 'ship'"))
	b.see(".heading .badge", "^refused$")

	t.Log("a second start is held, until an operator drops it")
	record("waiting", saleOpened{})
	livetest.Until(t, db, "the event is held", "SELECT count(*) = 1 FROM daybook.sagas WHERE kind = 'held'")
	b.open("sagas?state=stuck")
	b.click("main tr a", "held:")
	b.see("#explanation", `An event is held[^]*instance "waiting" was running[^]*Run event`)
	b.inspect("causes-held")
	b.act("Drop event", "a duplicate")
	b.see("#explanation h2", "run or dropped")

	t.Log("the filter stays on other tabs")
	b.open("sagas?state=all")
	b.fill("[name=since]", "1d")
	b.click("#instances button", "Filter")
	b.inspect("causes-list")
	for _, tab := range []string{"retrying", "compensated"} {
		b.click(".tabs a", "^"+tab+"$")
		b.see(`[name=since][value="1d"]`, "")
		b.see("#instances .badge", "^"+tab+"$")
	}
}
