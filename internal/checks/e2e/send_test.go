package e2e_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/daybooktest"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

func TestCommandFromAHandlerNeedsAKey(t *testing.T) {
	t.Parallel()
	type (
		Unkeyed struct{}
		Keyed   struct{}
	)
	pool := pgtest.New(t)
	app := apptest.New(t, pool, func(app *daybook.App) {
		apptest.RegisterOrders(app)
		daybook.Handle(app, "unkeyed", func(ctx context.Context, id string, _ Unkeyed) (bus.Reply, error) {
			_, err := app.Enqueue(ctx, id, apptest.Pay{})
			apptest.WantError(t, err, "bus.WithKey")
			return app.Send(ctx, id, apptest.Pay{})
		})
		daybook.Handle(app, "keyed", func(ctx context.Context, id string, _ Keyed) (bus.Reply, error) {
			outer, _ := bus.CommandFrom(ctx)
			return app.Send(ctx, id, apptest.Pay{}, bus.WithKey(outer.Key+"/pay"))
		}, bus.WithoutKey())
	})
	for range 2 {
		_, err := app.Send(t.Context(), "1", Unkeyed{})
		apptest.WantError(t, err, `"unkeyed"`, "Pay", "aggregate.Transact")
		if reply, err := app.Send(t.Context(), "1", Keyed{}, bus.WithKey("k")); err != nil || reply.Version != 1 {
			t.Errorf("version %d, error %v; want one event in all", reply.Version, err)
		}
	}
}

func TestCommandsAreValidatedAsValuesAndPointers(t *testing.T) {
	t.Parallel()
	pool := pgtest.New(t)
	app := apptest.New(t, pool, func(app *daybook.App) { apptest.RegisterOrders(app) })
	for command, want := range map[any]error{
		apptest.Place{}: bus.ErrInvalidCommand, &apptest.Place{}: bus.ErrInvalidCommand, &apptest.Place{Cents: 1}: nil,
		(*apptest.Place)(nil): bus.ErrUnknownCommand, nil: bus.ErrUnknownCommand,
	} {
		_, sent := app.Send(t.Context(), "1", command)
		_, queued := app.Enqueue(t.Context(), "1", command)
		if !errors.Is(sent, want) || !errors.Is(queued, want) {
			t.Errorf("%#v: Send: %v, Enqueue: %v; want %v", command, sent, queued, want)
		}
	}
	livetest.Until(t, pool, "only the valid command is queued", "SELECT count(*) = 1 FROM daybook.operations")
}

func TestCommandWithoutAHandlerIsNamed(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pool := pgtest.New(t)
	_, err := apptest.New(t, pool, func(app *daybook.App) { apptest.RegisterOrders(app) }).Enqueue(t.Context(), "1", apptest.Pay{})
	livetest.Check(t, err)
	old, warnings := apptest.NewLogged(t, pool)
	daybook.Command(old, "order.place", daybook.Aggregate(old, apptest.OrderType), apptest.Place.Decide)
	apptest.Start(t, old)
	livetest.Eventually(t, "health names the command", func() bool {
		h := old.Health(t.Context())
		return h.Ready && h.State == "degraded" && strings.Contains(h.Reason, "order.pay")
	})
	apptest.WantPending(t, old, "order.pay")
	livetest.Eventually(t, "the log names the command", func() bool { return strings.Contains(warnings(), "order.pay") })
}

func TestSendCanBeRetriedAfterATimeout(t *testing.T) {
	t.Parallel()
	app := apptest.New(t, pgtest.New(t), func(app *daybook.App) { apptest.RegisterOrders(app) })
	past := time.Unix(1, 0)
	if _, err := app.Send(t.Context(), "1", apptest.Pay{}, bus.WithDeadline(past)); !errors.Is(err, bus.ErrExpired) {
		t.Errorf("with the command's own deadline: got %v, want it expired", err)
	}
	late, cancel := context.WithDeadline(t.Context(), past)
	defer cancel()
	for range 2 { // before and after the key has an outcome
		if _, err := app.Send(late, "1", apptest.Pay{}, bus.WithKey("k")); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("got %v, want the context's error", err)
		}
		if reply, err := app.Send(t.Context(), "1", apptest.Pay{}, bus.WithKey("k")); err != nil || reply.Version != 1 {
			t.Errorf("retry: version %d, error %v; want one event in all", reply.Version, err)
		}
	}
}

func TestCommandsAreValidatedAndKeysCheckTheRequest(t *testing.T) {
	t.Parallel()
	app := apptest.New(t, pgtest.New(t), func(app *daybook.App) { apptest.RegisterOrders(app) })
	ctx, key := t.Context(), bus.WithKey("request-1")
	if _, err := app.Send(ctx, "1", apptest.Place{Cents: -1}, key); !errors.Is(err, bus.ErrInvalidCommand) {
		t.Fatalf("got %v, want ErrInvalidCommand", err)
	}
	for _, repeated := range []bool{false, true} {
		if reply, err := app.Send(ctx, "1", apptest.Place{Cents: 500}, key); err != nil || reply.Version != 1 || reply.Repeated != repeated {
			t.Fatalf("reply %+v, error %v, want version 1 and Repeated %v", reply, err, repeated)
		}
	}
	for id, command := range map[string]apptest.Place{"1": {Cents: 501}, "2": {Cents: 500}} {
		_, err := app.Send(ctx, id, command, key)
		if _, ok := errors.AsType[*eventstore.ReusedKeyError](err); !ok {
			t.Errorf("key reused for %v to %q: got %v, want a ReusedKeyError", command, id, err)
		}
	}
}

func TestHandleChangesSeveralAggregates(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	type PayBoth struct{ Other string }
	app := daybooktest.Start(t, daybook.Config{}, func(app *daybook.App) {
		orders := apptest.RegisterOrders(app)
		app.Project(apptest.OrderStatus)
		daybook.Handle(app, "order.pay-both", func(ctx context.Context, id string, c PayBoth) (bus.Reply, error) {
			receipt, err := aggregate.Transact(ctx, app.Store(), func(w *aggregate.Work) error {
				return errors.Join(orders.In(w, id).Decide(apptest.Pay{}.Decide), orders.In(w, c.Other).Decide(apptest.Pay{}.Decide))
			}, aggregate.Exclusive())
			return bus.Reply{Token: receipt.Token}, err
		})
	})
	_, err := app.Send(t.Context(), "1", PayBoth{"2"})
	livetest.Check(t, err)
	_, err = app.Enqueue(t.Context(), "3", PayBoth{"4"})
	livetest.Check(t, err)
	app.Settle(t)
	for _, id := range []string{"1", "2", "3", "4"} {
		apptest.WantStatus(t, app.Pool, apptest.OrderStatus, id, "paid")
	}
}
