package postgres_test

import (
	"testing"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// The first store never ends its turn, like a frozen process.
func TestTurnsAreBoundedInConnectionsAndTime(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pool := pgtest.New(t)
	frozen := livetest.Store(t, pool, postgres.Config{MaxConns: 4})
	other := livetest.Store(t, pool, postgres.Config{MaxConns: 4})
	cash := eventstore.StreamID{Category: "account", ID: "cash"}
	fees := eventstore.StreamID{Category: "account", ID: "fees"}
	getsTurn := func(s *postgres.Store, stream eventstore.StreamID) bool {
		unlock := s.Abilities().ChainTable().LockTurn(t.Context(), stream)
		if unlock != nil {
			unlock()
		}
		return unlock != nil
	}

	var unlock func()
	livetest.Eventually(t, "the first store has the turn", func() bool {
		unlock = frozen.Abilities().ChainTable().LockTurn(t.Context(), cash)
		return unlock != nil
	})
	if getsTurn(frozen, fees) {
		t.Error("turns use more than a quarter of the connections")
	}
	livetest.Eventually(t, "the other store has the turn", func() bool { return getsTurn(other, cash) })
	const holders = `SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() AND state = 'idle in transaction'`
	if n := livetest.QueryValue[int](t, pool, holders); n > 0 {
		t.Errorf("the other store had the turn while %d sessions still hold one", n)
	}
	unlock()
	livetest.Eventually(t, "the first store has a turn again", func() bool { return getsTurn(frozen, fees) })
}
