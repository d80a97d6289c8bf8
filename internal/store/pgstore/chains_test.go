package pgstore_test

import (
	"crypto/sha256"
	"encoding/binary"
	"strings"
	"testing"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/command/ability"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// The first store never ends its turn, like a frozen process.
func TestTurnsAreBoundedInConnectionsAndTime(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pool := pgtest.New(t)
	frozen := livetest.Store(t, pool, pgstore.Config{MaxConns: 4})
	other := livetest.Store(t, pool, pgstore.Config{MaxConns: 4})
	cash := eventstore.StreamID{Category: "account", ID: "cash"}
	fees := eventstore.StreamID{Category: "account", ID: "fees"}
	getsTurn := func(s *pgstore.Store, stream eventstore.StreamID) bool {
		unlock := ability.Of(s).ChainTable().LockTurn(t.Context(), stream)
		if unlock != nil {
			unlock()
		}
		return unlock != nil
	}

	var unlock func()
	livetest.Eventually(t, "the first store has the turn", func() bool {
		unlock = ability.Of(frozen).ChainTable().LockTurn(t.Context(), cash)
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

func TestSmallStoreHasATurn(t *testing.T) {
	t.Parallel()
	table := ability.Of(livetest.Store(t, pgtest.New(t), pgstore.Config{MaxConns: 2})).ChainTable()
	livetest.Eventually(t, "the store has the turn", func() bool {
		unlock := table.LockTurn(t.Context(), eventstore.StreamID{Category: "account", ID: "cash"})
		if unlock != nil {
			unlock()
		}
		return unlock != nil
	})
}

func TestShortageOfTurnsIsLoggedWithItsRemedy(t *testing.T) {
	t.Parallel()
	var log livetest.LogBuffer
	table := ability.Of(livetest.Store(t, pgtest.New(t), pgstore.Config{MaxConns: 7, Logger: log.Logger()})).ChainTable()
	var unlock func()
	livetest.Eventually(t, "the store has its turn", func() bool {
		unlock = table.LockTurn(t.Context(), eventstore.StreamID{Category: "account", ID: "cash"})
		return unlock != nil
	})
	defer unlock()
	for range 100 {
		if table.LockTurn(t.Context(), eventstore.StreamID{Category: "account", ID: "fees"}) != nil {
			t.Fatal("the store has a second turn")
		}
	}
	if n := strings.Count(log.String(), "raise Config.MaxConns"); n != 1 {
		t.Errorf("got %d warnings, want 1:\n%s", n, &log)
	}
}

func TestTurnOnSeveralStreamsTakesAllOrNone(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pool := pgtest.New(t)
	table := ability.Of(livetest.Store(t, pool, pgstore.Config{})).ChainTable()
	cash := eventstore.StreamID{Category: "account", ID: "cash"}
	fees := eventstore.StreamID{Category: "account", ID: "fees"}
	const locks = `FROM pg_locks WHERE locktype = 'advisory' AND database = (SELECT oid FROM pg_database WHERE datname = current_database())`

	// This is how every process names the turn of a stream.
	name := sha256.Sum256([]byte("daybook\x00turn\x00daybook\x00\x00" + fees.String() + "\x00"))
	holder, err := pool.Begin(t.Context())
	livetest.Check(t, err)
	defer holder.Rollback(t.Context())
	livetest.Exec(t, holder, "SELECT pg_advisory_xact_lock($1)", int64(binary.BigEndian.Uint64(name[:])))
	if unlock := table.LockTurn(t.Context(), cash, fees); unlock != nil {
		unlock()
		t.Fatal("got a turn although another process has one of its streams")
	}
	livetest.Until(t, pool, "the failed turn has left no lock", "SELECT count(*) = 1 "+locks)

	livetest.Check(t, holder.Rollback(t.Context()))
	livetest.Eventually(t, "one session has both locks", func() bool {
		unlock := table.LockTurn(t.Context(), cash, fees)
		if unlock == nil {
			return false
		}
		defer unlock()
		return livetest.QueryValue[bool](t, pool, "SELECT count(*) = 2 AND count(DISTINCT pid) = 1 "+locks)
	})
}
