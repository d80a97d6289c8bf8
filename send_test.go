package daybook_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate/bus"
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
