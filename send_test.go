package daybook_test

import (
	"context"
	"errors"
	"strings"
	"testing"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore/postgres/postgrestest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

func TestCommandFromAHandlerNeedsAKey(t *testing.T) {
	t.Parallel()
	type (
		Unkeyed struct{}
		Keyed   struct{}
	)
	pool := postgrestest.New(t)
	app := newApp(t, pool, func(app *daybook.App) {
		registerOrders(app)
		daybook.Handle(app, "unkeyed", func(ctx context.Context, id string, _ Unkeyed) (bus.Reply, error) {
			_, err := app.Enqueue(ctx, id, Pay{})
			wantError(t, err, "bus.WithKey")
			return app.Send(ctx, id, Pay{})
		})
		daybook.Handle(app, "keyed", func(ctx context.Context, id string, _ Keyed) (bus.Reply, error) {
			outer, _ := bus.CommandFrom(ctx)
			return app.Send(ctx, id, Pay{}, bus.WithKey(outer.Key+"/pay"))
		}, bus.WithoutKey())
	})
	for range 2 {
		_, err := app.Send(t.Context(), "1", Unkeyed{})
		wantError(t, err, `"unkeyed"`, "Pay", "aggregate.Transact")
		if reply, err := app.Send(t.Context(), "1", Keyed{}, bus.WithKey("k")); err != nil || reply.Version != 1 {
			t.Errorf("version %d, error %v; want one event in all", reply.Version, err)
		}
	}
}

func TestCommandsAreValidatedAsValuesAndPointers(t *testing.T) {
	t.Parallel()
	pool := postgrestest.New(t)
	app := newApp(t, pool, func(app *daybook.App) { registerOrders(app) })
	for command, want := range map[any]error{
		Place{}: bus.ErrInvalidCommand, &Place{}: bus.ErrInvalidCommand, &Place{1}: nil,
		(*Place)(nil): bus.ErrUnknownCommand, nil: bus.ErrUnknownCommand,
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
	pool := postgrestest.New(t)
	_, err := newApp(t, pool, func(app *daybook.App) { registerOrders(app) }).Enqueue(t.Context(), "1", Pay{})
	livetest.Check(t, err)
	old, warnings := newLoggedApp(t, pool)
	daybook.Command(old, "order.place", daybook.Aggregate(old, OrderType), Place.Decide)
	start(t, old)
	livetest.Eventually(t, "health names the command", func() bool {
		h := old.Health(t.Context())
		return h.Ready && h.State == "degraded" && strings.Contains(h.Reason, "order.pay")
	})
	wantPending(t, old, "order.pay")
	// The dispatcher yields its lease once. If nobody takes it, it takes it back and the command still waits.
	livetest.Until(t, pool, "the dispatcher has its lease again", "SELECT owner <> '' AND epoch > 1 FROM daybook.segments WHERE consumer = 'commands'")
	wantPending(t, old, "order.pay")
	if log := warnings(); !strings.Contains(log, "order.pay") {
		t.Errorf("the log does not name the command: %s", log)
	}
}
