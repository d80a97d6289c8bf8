package daybook_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore/postgres/postgrestest"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
)

func TestSendCanBeRetriedAfterATimeout(t *testing.T) {
	t.Parallel()
	app := apptest.New(t, postgrestest.New(t), func(app *daybook.App) { apptest.RegisterOrders(app) })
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
