package daybook_test

import (
	"errors"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
)

func TestKeyGuardsATransactionWhetherItSendsOrQueues(t *testing.T) {
	t.Parallel()
	var p pots
	pool := pgtest.New(t)
	app := apptest.New(t, pool, func(app *daybook.App) { p = registerPots(app) })
	livetest.Check(t, app.Migrate(t.Context()))
	livetest.Exec(t, pool, "CREATE TABLE tickets ()")
	sell := func(way, key string, cents int64, want error) {
		t.Helper()
		err := pgx.BeginFunc(t.Context(), pool, func(tx pgx.Tx) error {
			_, err := tx.Exec(t.Context(), "INSERT INTO tickets DEFAULT VALUES")
			livetest.Check(t, err)
			if way == "send" {
				_, err = app.WithTx(tx).Send(t.Context(), "a", fillPot{cents}, bus.WithKey(key))
			} else {
				_, err = app.WithTx(tx).Enqueue(t.Context(), "a", fillPot{cents}, bus.WithKey(key))
			}
			return err
		})
		if !errors.Is(err, want) {
			t.Errorf("%s %d under %q: got %v, want %v", way, cents, key, err, want)
		}
	}
	sell("send", "sent", 1, nil)
	sell("queue", "sent", 1, bus.ErrDuplicate)
	sell("queue", "sent", 2, eventstore.ErrReusedKey)
	sell("queue", "queued", 10, nil)
	sell("send", "queued", 10, eventstore.ErrBusy)
	sell("send", "queued", 20, eventstore.ErrBusy)
	livetest.Check(t, apptest.WaitIdle(t, apptest.Start(t, app)))
	sell("send", "queued", 10, bus.ErrDuplicate)
	sell("send", "queued", 20, eventstore.ErrReusedKey)
	sell("queue", "queued", 10, bus.ErrDuplicate)

	p.want(t, map[string]int64{"a": 11})
	if tickets := livetest.QueryValue[int](t, pool, "SELECT count(*) FROM tickets"); tickets != 2 {
		t.Errorf("got %d tickets, want 2", tickets)
	}
}
