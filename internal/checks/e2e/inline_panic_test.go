package e2e

import (
	"context"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/projection"
)

func panickingInlineFold(n int, e projection.Event[apptest.Placed]) int {
	if e.Stream.ID == "bad" {
		panic("private value")
	}
	return n + 1
}

func panickingInlineHandler(context.Context, pgx.Tx, projection.Event[apptest.Paid]) error {
	panic("private value")
}

func TestPanicOfAnInlineProjectionLogsItsStack(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	var log livetest.LogBuffer
	app := daybook.New(pgtest.New(t), daybook.Config{Logger: log.Logger(), MaxConns: apptest.FewConns})
	t.Cleanup(app.Close)
	apptest.RegisterOrders(app)
	app.Project(
		projection.View[string, int]{Name: "counts", Version: 1, Inline: true, Events: apptest.Events,
			Folds: []projection.Fold[string, int]{projection.On(projection.ByStream, panickingInlineFold)}},
		projection.Projection{Name: "payments", Version: 1, ForeignTables: true, Inline: true, Events: apptest.Events,
			Handlers: []projection.Handler{projection.Handle(panickingInlineHandler)}})
	livetest.Check(t, app.Migrate(t.Context()))
	apptest.PlaceOrder(t, app, "good")

	_, err := app.Send(t.Context(), "bad", apptest.Place{Cents: 5})
	apptest.WantError(t, err, "panicked")
	_, err = app.Send(t.Context(), "good", apptest.Pay{})
	apptest.WantError(t, err, "panicked")
	for text, want := range map[string]bool{"panickingInlineFold": true, "panickingInlineHandler": true, "private value": false} {
		if strings.Contains(log.String(), text) != want {
			t.Errorf("want %q in the log: %v\n%s", text, want, &log)
		}
	}
}
