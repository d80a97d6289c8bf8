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
	"github.com/daybook-go/daybook/eventstore/memory"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

func TestRepeatGetsTheFirstCallsError(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	errFunds := errors.New("no funds")
	errLimit := errors.New("over the limit")
	errElsewhere := errors.New("no funds")
	errFrozen := errors.New("frozen")
	errMarked := errors.New("declined")
	tills := aggregate.Define("till", apptest.Order.Evolve, apptest.Events, aggregate.Refuses("funds", errElsewhere))
	wallets := aggregate.Define("wallet", apptest.Order.Evolve, apptest.Events,
		aggregate.Refuses("funds", errFunds), aggregate.Refuses("shared", errFrozen), aggregate.Refuses("shared", errLimit))
	app := apptest.NewWithTenants(t, pgtest.New(t), func(app *daybook.App) {
		daybook.Aggregate(app, tills)
		daybook.Aggregate(app, wallets)
	})
	livetest.Check(t, app.Migrate(t.Context()))
	ctx := apptest.AddTenant(t, app, "acme")
	for name, store := range map[string]aggregate.Store{"app": app.Store(), "memory": memory.New(memory.Config{})} {
		repository := aggregate.NewRepository(store, wallets)
		for i, c := range []struct{ returned, want error }{
			{errFunds, errFunds}, {fmt.Errorf("5 cents: %w", errLimit), errLimit}, {bus.Refuse("declined", errMarked), errMarked},
		} {
			id := fmt.Sprint(i)
			decide := func(o apptest.Order) ([]apptest.Event, error) {
				if o.Status == "paid" {
					return nil, nil
				}
				return nil, c.returned
			}
			for call := range 3 {
				_, inWork := aggregate.Transact(ctx, store, func(w *aggregate.Work) error { return repository.In(w, id).Decide(decide) },
					aggregate.WithIdempotencyKey("transact"+id, aggregate.ForRequest(nil)))
				_, alone := repository.Handle(ctx, id, decide, aggregate.WithIdempotencyKey("handle"+id, aggregate.ForRequest(nil)))
				if !errors.Is(inWork, c.want) || !errors.Is(alone, c.want) || errors.Is(inWork, errElsewhere) {
					t.Errorf("%s, call %d: Transact returns %#v, and Handle %#v; want %q", name, call, inWork, alone, c.want)
				}
				_, err := repository.Handle(ctx, id, apptest.Pay{}.Decide) // the command would now succeed
				livetest.Check(t, err)
			}
		}
	}
}

func TestHandlerRefusesWithADeclaredError(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	type keyed struct{ Error string }
	type keyless keyed
	errFunds := errors.New("no funds")
	errClosed := errors.New("closed today")
	errs := map[string]error{
		"type": fmt.Errorf("5 cents: %w", errFunds), "command": errClosed, "undeclared": errors.New("too far"),
		"transient": aggregate.Transient(errFunds), "permanent": bus.Permanent(errFunds),
	}
	var allowed atomic.Bool
	app := daybooktest.Start(t, daybook.Config{}, func(app *daybook.App) {
		daybook.Handle(app, "keyless", func(_ context.Context, _ string, c keyless) (bus.Reply, error) {
			return bus.Reply{}, errs[c.Error]
		}, bus.WithoutKey())
		wallets := daybook.Aggregate(app, aggregate.Define("wallet", apptest.Order.Evolve, apptest.Events, aggregate.Refuses("funds", errFunds)))
		daybook.Command(app, "pay", wallets, apptest.Pay.Decide, aggregate.Refuses("closed", errClosed))
		daybook.Handle(app, "keyed", func(ctx context.Context, id string, c keyed) (bus.Reply, error) {
			if !allowed.Load() {
				return bus.Reply{}, errs[c.Error]
			}
			result, err := wallets.Handle(ctx, id, apptest.Pay{}.Decide)
			return bus.Reply{Token: result.Token}, err
		})
	})
	var log livetest.LogBuffer
	api, err := commandhttp.New(commandhttp.Config{Bus: app.Bus(), Operations: app.Queue(), Logger: log.Logger(), Caller: commandhttp.Anonymous})
	livetest.Check(t, err)
	t.Cleanup(api.Close)
	commandhttp.Command(api, "POST /keyed/{id}", commandhttp.Endpoint[keyed]{To: pathID[keyed], Key: commandhttp.KeyOptional})
	commandhttp.Command(api, "POST /keyless/{id}", commandhttp.Endpoint[keyless]{To: pathID[keyless], Key: commandhttp.KeyOptional})
	client := apiClient{api, t}

	client.want(500, "fault", "POST /keyed/1", `{"Error": "undeclared"}`)
	if !strings.Contains(log.String(), "bus.Refuse") {
		t.Errorf("the log lacks the remedy: %s", log.String())
	}
	for _, route := range []string{"POST /keyed/1", "POST /keyless/1"} {
		client.want(422, `"rule":"funds"`, route, `{"Error": "type"}`)
		client.want(422, `"rule":"closed"`, route, `{"Error": "command"}`)
		client.want(422, `"rule":"funds"`, route, `{"Error": "type"}`, "Prefer", "respond-async, wait=30")
		client.want(503, "unavailable", route, `{"Error": "transient"}`)
		client.want(500, "fault", route, `{"Error": "permanent"}`)
	}
	for call := range 3 {
		allowed.Store(call == 2)
		reply, err := app.Send(t.Context(), "1", keyed{"type"}, bus.WithKey("refused"))
		if !errors.Is(err, errFunds) || !reply.Refused || !reply.Stored || reply.Code != "funds" || reply.Repeated != (call > 0) {
			t.Errorf("call %d: got %+v, %v; want the stored refusal", call, reply, err)
		}
	}
	_, err = app.Send(t.Context(), "1", keyed{"type"}, bus.WithKey("done"))
	livetest.Check(t, err)
	allowed.Store(false)
	if reply, err := app.Send(t.Context(), "1", keyed{"type"}, bus.WithKey("done")); bus.StateOf(reply, err) != bus.OperationFailed {
		t.Errorf("the repeat of a success got %+v, %v; want a fault", reply, err)
	}
}
