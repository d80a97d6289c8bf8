package e2e_test

import (
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

func TestTxThatStaysOpenIsEnded(t *testing.T) {
	testscale.Long(t)
	forEachDriver(t, func(t *testing.T, pool *pgxpool.Pool, begin beginFunc) {
		cfg := daybook.Config{MaxConns: apptest.FewConns, Store: postgres.Config{CallerTxTimeout: 2 * time.Second}}
		s := newTxShop(t, pool, begin, cfg)
		other := newTxShop(t, livetest.Connect(t, pool.Config()), begin, cfg)
		const holders = `SELECT count(DISTINCT pid) FROM pg_locks WHERE classid = 'shop.log_position'::regclass::oid
  AND database = (SELECT oid FROM pg_database WHERE datname = current_database())`
		undone, idle, busy := s.begin(), s.begin(), s.begin()
		undone.must(t, "SAVEPOINT before")
		undone.send(t, "undone", apptest.Place{Cents: 1})
		undone.must(t, "ROLLBACK TO before; INSERT INTO notes VALUES ('kept')") // it holds back nothing any more
		idle.must(t, "INSERT INTO notes VALUES ('lost')")
		idle.send(t, "idle", apptest.Place{Cents: 1})
		unwatched := other.begin()
		unwatched.send(t, "unwatched", apptest.Place{Cents: 1})
		store, openErr := other.Open(t.Context())
		livetest.Check(t, openErr)
		livetest.Engine(store).CallerTx().Close() // leaves the transaction to the server, as a frozen process would
		busy.send(t, "busy", apptest.Place{Cents: 1})
		if err := busy.exec("SELECT pg_sleep(60)"); err == nil {
			t.Error("the busy transaction was not ended")
		}
		livetest.Until(t, pool, "the safe head is free", "SELECT ("+holders+") = 0")
		for _, tx := range []ownTx{idle, busy} {
			_, err := tx.Send(t.Context(), "late", apptest.Place{Cents: 1})
			apptest.WantError(t, err, "Store.CallerTxTimeout", "2s")
			if tx.commit() == nil {
				t.Error("the commit succeeded")
			}
		}
		_, err := unwatched.Send(t.Context(), "late", apptest.Place{Cents: 1})
		apptest.WantError(t, err, "Store.CallerTxTimeout")
		livetest.Check(t, undone.commit())
		s.wantRows(t, map[string]int{"shop.events": 0, "shop.streams": 0, "readmodels.inline_status": 0, "notes": 1})
		if livetest.QueryValue[bool](t, pool, "SELECT current_setting('transaction_timeout', true) IS NULL") { // otherwise the server may be first
			livetest.Eventually(t, "it is logged", func() bool { return strings.Contains(s.log.String(), "CallerTxTimeout") })
		}
	})
}
