package e2e_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/aggregate/commandhttp"
	"github.com/daybook-go/daybook/daybooktest"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/outbox/commands"
	"github.com/daybook-go/daybook/saga"
)

type (
	nickChosen    struct{ Nick string }
	chooseNick    struct{ Nick string }
	chooseUnkeyed struct{ Nick string }
	nickProcess   struct{ Order string }
)

func (c chooseNick) Decide(string) ([]nickChosen, error) { return []nickChosen{nickChosen(c)}, nil }

var nickType = aggregate.Define("nick", func(_ string, e nickChosen) string { return e.Nick }, eventstore.NewCatalog(
	eventstore.TypeOf[nickChosen]("nick.chosen", eventstore.Claims(eventstore.UniqueKey{Name: "nick"}, func(e nickChosen) string { return e.Nick }))))

// nickSaga chooses the nick "ada" for each placed order. The stream nick-saga shows whether it compensated.
var nickSaga = saga.Define(saga.Process[nickProcess]{
	Name: "nick", Version: 1, Events: apptest.Events,
	Start: saga.StartOn(func(e saga.Event[apptest.Placed]) nickProcess { return nickProcess{e.Stream.ID} }),
	Steps: []saga.Step[nickProcess]{
		{
			Name: "first",
			Do:   saga.Send(func(nickProcess) (string, chooseNick) { return "saga", chooseNick{"started"} }),
			Undo: saga.Send(func(nickProcess) (string, chooseNick) { return "saga", chooseNick{"undone"} }),
		},
		{Name: "second", Pivot: true, Do: saga.Send(func(p nickProcess) (string, chooseNick) { return p.Order, chooseNick{"ada"} })},
	},
})

func TestTakenValueIsTheSameRefusalEverywhere(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	var nicks *aggregate.Repository[string, nickChosen]
	app := daybooktest.Start(t, daybook.Config{}, func(app *daybook.App) {
		nicks = daybook.Aggregate(app, nickType)
		daybook.Command(app, "nick.choose", nicks, chooseNick.Decide)
		daybook.Handle(app, "nick.choose-unkeyed", func(ctx context.Context, id string, c chooseUnkeyed) (bus.Reply, error) {
			_, err := nicks.Handle(ctx, id, chooseNick(c).Decide)
			return bus.Reply{}, err
		}, bus.WithoutKey())
		daybook.Command(app, "order.place", daybook.Aggregate(app, apptest.OrderType), apptest.Place.Decide)
		app.Sagas(nickSaga)
	})
	_, err := app.Send(t.Context(), "hidden-owner", chooseNick{"ada"})
	livetest.Check(t, err)

	for _, command := range []any{chooseNick{"ada"}, chooseUnkeyed{"ada"}} {
		key := bus.WithKey(fmt.Sprintf("%T", command))
		for i, opts := range [][]bus.SendOption{nil, {key}, {key}} {
			reply, err := app.Send(t.Context(), "bob", command, opts...)
			if !errors.Is(err, eventstore.ErrTaken) || bus.StateOf(reply, err) != bus.OperationRefused || reply.Code != commands.CodeTaken {
				t.Errorf("%T, call %d: reply %+v, error %v", command, i, reply, err)
			}
		}
	}

	client := newAPIClient(t, app.App)
	commandhttp.Command(client.API, "POST /keyed/{id}", commandhttp.Endpoint[chooseNick]{To: pathID[chooseNick], Key: commandhttp.KeyOptional})
	commandhttp.Command(client.API, "POST /unkeyed/{id}", commandhttp.Endpoint[chooseUnkeyed]{To: pathID[chooseUnkeyed], Key: commandhttp.KeyOptional})
	const problem = `{"type":"urn:daybook:problem:value-taken","title":"A unique value is already in use","status":409,` +
		`"detail":"the nick \"ada\" is already taken","remedy":"send another value, with a new Idempotency-Key"}`
	const key, body = commandhttp.KeyHeader, `{"Nick": "ada"}`
	for _, request := range []string{"POST /keyed/bob", "POST /unkeyed/bob"} {
		name := strings.Split(request, "/")[1]
		client.want(409, problem, request, body)
		client.want(409, problem, request, body, key, name)
		client.want(409, problem, request, body, key, name)
		location := client.want(202, "", request, body, key, name+"-queued", "Prefer", "respond-async").Get("Location")
		app.Settle(t)
		client.want(200, problem, "GET "+location, "")
	}

	_, err = app.Send(t.Context(), "1", apptest.Place{Cents: 1})
	livetest.Check(t, err)
	app.Settle(t)
	if got, err := nicks.Load(t.Context(), "saga"); err != nil || got.State != "undone" {
		t.Errorf("the saga left the nick %q, want it undone; error %v", got.State, err)
	}
	if n := livetest.QueryValue[int](t, app.Pool, "SELECT count(*) FROM daybook.operations WHERE state = 'failed'"); n != 0 {
		t.Errorf("%d commands failed, want only refusals", n)
	}
}

func TestCommandsWaitUntilTagsAreReady(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	var ready atomic.Bool
	var queued, fromSaga atomic.Int64 // attempts
	var nicks *aggregate.Repository[string, nickChosen]
	cfg := daybook.Config{Commands: commands.Config{Attempts: 2, Workers: 1}}
	app := daybooktest.Start(t, cfg, func(app *daybook.App) {
		nicks = daybook.Aggregate(app, nickType)
		daybook.Command(app, "nick.choose", nicks, func(c chooseNick, s string) ([]nickChosen, error) {
			if attempts := map[string]*atomic.Int64{"queued": &queued, "ada": &fromSaga}[c.Nick]; attempts != nil && !ready.Load() {
				attempts.Add(1)
				return nil, eventstore.ErrTagsNotReady
			}
			return c.Decide(s)
		})
		daybook.Command(app, "order.place", daybook.Aggregate(app, apptest.OrderType), apptest.Place.Decide)
		app.Sagas(nickSaga)
	})
	client := newAPIClient(t, app.App)
	commandhttp.Command(client.API, "POST /nicks/{id}", commandhttp.Endpoint[chooseNick]{To: pathID[chooseNick]})
	if h := client.want(503, "unavailable", "POST /nicks/2", `{"Nick": "queued"}`, commandhttp.KeyHeader, "a"); h.Get("Retry-After") == "" {
		t.Errorf("no Retry-After in %v", h)
	}
	client.want(202, "", "POST /nicks/2", `{"Nick": "queued"}`, commandhttp.KeyHeader, "a", "Prefer", "respond-async")
	_, err := app.Send(t.Context(), "1", apptest.Place{Cents: 1})
	livetest.Check(t, err)

	// Both commands outlast their attempts on a single worker, so neither holds it.
	livetest.Eventually(t, "both commands were tried five times", func() bool { return queued.Load() > 4 && fromSaga.Load() > 4 })
	livetest.Until(t, app.Pool, "both operations give the reason", "SELECT count(*) = 2 FROM daybook.operations WHERE state = 'running' AND reason LIKE '%tags not ready%'")
	ready.Store(true)
	for id, want := range map[string]string{"1": "ada", "2": "queued"} {
		livetest.Eventually(t, "the nick "+want+" is chosen", func() bool {
			got, err := nicks.Load(t.Context(), id)
			return err == nil && got.State == want
		})
	}
}
