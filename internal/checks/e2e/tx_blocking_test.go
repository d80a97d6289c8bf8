package e2e_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/ops/overview"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/outbox"
	"github.com/daybook-go/daybook/projection"
)

const longLockWaitSQL = `
SELECT EXISTS (SELECT FROM pg_locks l JOIN pg_stat_activity a USING (pid)
                WHERE a.datname = current_database() AND l.waitstart < clock_timestamp() - $1::text::interval)`

func TestTxLeavesConnectionsForOtherWork(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	plain := func(ctx context.Context, app *daybook.App, id string) error {
		_, err := app.Send(ctx, id, apptest.Place{Cents: 1})
		return err
	}
	keyed := func(ctx context.Context, app *daybook.App, id string) error {
		_, err := app.Send(ctx, id, apptest.Place{Cents: 1}, bus.WithKey(id))
		return err
	}
	locked := func(ctx context.Context, app *daybook.App, id string) error {
		store, err := app.Open(ctx)
		if err != nil {
			return err
		}
		w := placedEvent(t, id)
		w.Expected = eventstore.AnyVersion
		return store.WithStreamsLocked(ctx, nil, []eventstore.StreamID{w.Stream}, func(ctx context.Context, s eventstore.LockedStreams) error {
			_, err := s.Append(ctx, w)
			return err
		})
	}
	// The transaction locks the row "held". Only the order "other" has another row.
	total := projection.View[string, int]{Name: "total", Version: 1, Events: apptest.Events, Inline: true, Folds: []projection.Fold[string, int]{
		projection.On(func(e projection.Event[apptest.Placed]) string { return strings.TrimRight(e.Stream.ID, "0123456789") },
			func(n int, _ projection.Event[apptest.Placed]) int { return n + 1 }),
	}}
	const waiters = 20
	for name, c := range map[string]struct {
		write  func(context.Context, *daybook.App, string) error
		inline bool
		held   int // the number of orders that the transaction writes
		events int
	}{
		"plain":      {plain, false, waiters, 2*waiters + 1},
		"keyed":      {keyed, false, waiters, waiters + 1},
		"locked":     {locked, false, waiters, 2*waiters + 1},
		"inline":     {plain, true, waiters, 2*waiters + 1},
		"inline row": {plain, true, 1, waiters + 2},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			pool := pgtest.New(t)
			app := apptest.New(t, pool, func(app *daybook.App) {
				if apptest.RegisterOrders(app); c.inline {
					app.Project(total)
				}
			})
			livetest.Check(t, app.Migrate(t.Context()))
			tx := beginSQL(t, app, pool)
			for i := range c.held {
				id := fmt.Sprint("held", i)
				tx.send(t, id, apptest.Place{Cents: 1}, bus.WithKey(id))
			}
			results := make(chan error, waiters)
			for i := range waiters {
				go func() { results <- c.write(t.Context(), app, fmt.Sprint("held", i)) }()
			}
			livetest.Until(t, pool, "appends wait", longLockWaitSQL, "500 ms")
			ctx, cancel := context.WithTimeout(t.Context(), livetest.Timeout)
			defer cancel()
			livetest.Check(t, c.write(ctx, app, "other"))
			if len(results) > 0 {
				t.Fatalf("an append did not wait: %v", <-results)
			}
			livetest.Check(t, tx.commit())
			for range waiters {
				livetest.Check(t, <-results)
			}
			if got := livetest.QueryValue[int](t, pool, "SELECT count(*) FROM daybook.events"); got != c.events {
				t.Errorf("got %d events, want %d", got, c.events)
			}
		})
	}
}

func TestTxThatBlocksAppendsIsNamedByStatus(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pool := pgtest.Empty(t)
	s := newTxShop(t, pool, beginSQL, daybook.Config{})
	reader := livetest.RuntimeRole(t, pool, "shop") // cannot see the transaction's age
	tx := s.begin()
	tx.must(t, "SET LOCAL application_name = 'billing'")
	tx.send(t, "1", apptest.Place{Cents: 1})
	if status, err := overview.Read(t.Context(), pool, "shop"); err != nil || status.Log.Blocker != nil {
		t.Errorf("before an append waits: got %+v, %v, want no blocker", status.Log, err)
	}
	result := make(chan error, 1)
	go func() {
		_, err := s.Send(t.Context(), "1", apptest.Place{Cents: 1})
		result <- err
	}()
	livetest.Until(t, pool, "the append waits", longLockWaitSQL, "1 s")
	for _, db := range []*pgxpool.Pool{pool, reader} {
		status, err := overview.Read(t.Context(), db, "shop")
		if l := status.Log; err != nil || l.Blocker == nil || l.Blocker.Application != "billing" || l.Stall < time.Second {
			t.Errorf("got %+v, %v, want a stall by billing", l, err)
		}
	}
	livetest.Check(t, errors.Join(tx.commit(), <-result))
}

func TestTxPublishNeedsARelay(t *testing.T) {
	t.Parallel()
	m := outbox.Message{Topic: "mail", Key: "k", Type: "t"}
	s := newTxShop(t, pgtest.Empty(t), beginSQL, daybook.Config{})
	tx := s.begin()
	apptest.WantError(t, tx.Publish(t.Context(), m), "App.Relay")
	livetest.Check(t, tx.commit())
	s.wantRows(t, map[string]int{"shop.outbox": 0})

	tx = newTxShop(t, s.pool, beginSQL, daybook.Config{Roles: []daybook.Role{daybook.API}}, func(s *txShop) { s.Relay(nil) }).begin()
	livetest.Check(t, errors.Join(tx.Publish(t.Context(), m), tx.commit()))
	s.wantRows(t, map[string]int{"shop.outbox": 1})
}

func TestWaitIdleNamesTheCause(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	t.Run("open transaction", func(t *testing.T) {
		t.Parallel()
		pool := pgtest.New(t)
		app := apptest.Start(t, apptest.New(t, pool, apptest.RegisterShop))
		tx := beginSQL(t, app, pool)
		tx.must(t, "SET LOCAL application_name = 'billing'")
		tx.send(t, "1", apptest.Place{Cents: 1})
		apptest.PlaceOrder(t, app, "2")
		apptest.WantPending(t, app, `("billing", idle in transaction`)
	})
	t.Run("missing grant", func(t *testing.T) {
		t.Parallel()
		owner := pgtest.New(t)
		register := func(app *daybook.App) {
			apptest.RegisterOrders(app)
			app.Project(apptest.StatusView("status"))
		}
		livetest.Check(t, apptest.New(t, owner, register).Migrate(t.Context()))
		pool := livetest.RuntimeRole(t, owner, "daybook", "GRANT USAGE ON SCHEMA readmodels", "GRANT SELECT, INSERT, UPDATE, DELETE ON readmodels.status_v1")
		app := apptest.New(t, pool, register)
		livetest.Start(t, func(ctx context.Context) error { return app.Run(ctx) })
		livetest.Check(t, apptest.WaitIdle(t, app))
		livetest.Exec(t, owner, `REVOKE INSERT ON readmodels.status_v1 FROM "`+pool.Config().ConnConfig.User+`"`)
		apptest.PlaceOrder(t, app, "1")
		apptest.WantPending(t, app, "permission denied")
	})
}

func TestTxReturnsTheFirstCause(t *testing.T) {
	forEachDriver(t, func(t *testing.T, pool *pgxpool.Pool, begin beginFunc) {
		s := newTxShop(t, pool, begin, daybook.Config{})
		apptest.PlaceOrder(t, s.App, "1")
		tx := s.begin()
		tx.must(t, "SET LOCAL ROLE pg_monitor")
		_, err := tx.Send(t.Context(), "2", apptest.Place{Cents: 1})
		apptest.WantError(t, err, "permission denied")
		livetest.Check(t, tx.rollback())
		_, err = tx.Send(t.Context(), "2", apptest.Place{Cents: 1})
		apptest.WantError(t, err, "has ended")

		store, err := s.Open(t.Context())
		livetest.Check(t, err)
		for table, read := range map[string]func(context.Context) error{
			"stream_snapshots ALTER content_type": func(ctx context.Context) error {
				_, err := s.orders.Load(ctx, "3")
				return err
			},
			"outcomes ALTER content_type": func(ctx context.Context) error {
				_, _, err := store.FirstOutcome(ctx, eventstore.Claim{Scope: "s", Key: "k"})
				return err
			},
		} {
			tx = s.begin()
			livetest.Check(t, read(tx.Context(t.Context())))
			tx.must(t, "ALTER TABLE shop."+table+" TYPE varchar(200)")
			apptest.WantError(t, read(tx.Context(t.Context())), "cached plan")
			livetest.Check(t, tx.rollback())
		}
		if log := s.log.String(); strings.Contains(log, "snapshots") {
			t.Errorf("got a warning about snapshots: %s", log)
		}
	})
}
