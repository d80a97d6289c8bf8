package e2e_test

import (
	"context"
	"log/slog"
	"testing"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
)

func TestWronglyDeclaredMiddlewareCannotRepeatACommand(t *testing.T) {
	t.Parallel()
	pool := pgtest.New(t)
	twice := func(next bus.Handler) bus.Handler {
		return func(ctx context.Context, c *bus.Command) (bus.Reply, error) {
			if reply, err := next(ctx, c); err != nil {
				return reply, err
			}
			return next(ctx, c)
		}
	}
	app := daybook.New(pool, daybook.Config{Middleware: []bus.Middleware{bus.Observing(twice)}, Logger: slog.New(slog.DiscardHandler)})
	t.Cleanup(app.Close)
	apptest.RegisterOrders(app)
	_, err := app.Send(t.Context(), "1", apptest.Place{Cents: 5})
	apptest.WantError(t, err, "order.place", "remove bus.Observing")
	if n := livetest.QueryValue[int](t, pool, "SELECT count(*) FROM daybook.events"); n != 1 {
		t.Errorf("the command stored %d events, want 1", n)
	}
}
