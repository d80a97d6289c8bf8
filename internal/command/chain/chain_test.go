package chain

import (
	"context"
	"strconv"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/daybook-go/daybook/eventstore"
)

var (
	cash = eventstore.StreamID{Category: "account", ID: "cash"}
	fees = eventstore.StreamID{Category: "account", ID: "fees"}
)

// extend adds a tip with one more event than base, and returns nil if the table refuses it.
func extend(table *Table, stream eventstore.StreamID, base Base) *Tip {
	tip := &Tip{Stream: stream, Version: base.Version + 1, Fate: NewFate()}
	if !table.Extend([]*Tip{tip}, []Base{base}) {
		return nil
	}
	return tip
}

func after(tip *Tip) Base { return Base{Version: tip.Version, Fate: tip.Fate} }

func TestOnlyTheLastTipCanBeContinued(t *testing.T) {
	var table Table
	first := extend(&table, cash, Base{Version: 4})
	if extend(&table, cash, Base{Version: 4}) != nil || extend(&table, cash, Base{Version: 5}) != nil {
		t.Error("a state that was read continues an uncommitted tip")
	}
	second := extend(&table, cash, after(first))
	if second == nil || !first.Followed() || second.Followed() {
		t.Fatal("the second tip does not follow the first")
	}
	if extend(&table, cash, after(first)) != nil {
		t.Error("two tips follow the first")
	}

	second.Fate.Settle(false)
	if table.Last(cash) != first || extend(&table, cash, after(second)) != nil {
		t.Error("a failed tip is still the last")
	}
	first.Fate.Settle(true)
	if extend(&table, cash, Base{Version: 4}) != nil || extend(&table, cash, Base{Version: 5}) == nil {
		t.Error("want a state that was read to continue a committed tip only if it includes that")
	}
}

func TestExtendAddsAllTipsOrNone(t *testing.T) {
	var table Table
	extend(&table, fees, Base{})
	fate := NewFate()
	added := table.Extend([]*Tip{{Stream: cash, Fate: fate}, {Stream: fees, Fate: fate}}, []Base{{}, {}})
	if added || table.Last(cash) != nil {
		t.Error("an append that is behind on one stream has a tip on the other")
	}
}

func TestRemovedTipsLeaveNothing(t *testing.T) {
	var table Table
	first := extend(&table, cash, Base{})
	second := extend(&table, cash, after(first))
	first.Fate.Settle(true)
	second.Fate.Settle(true)
	table.Remove([]*Tip{second})
	if table.Last(cash) != nil {
		t.Error("an older tip has become the last again")
	}
	table.Remove([]*Tip{first})
	if len(table.tips) > 0 {
		t.Errorf("the table still has %v", table.tips)
	}
}

func TestDrainWaitsOnlyForEarlierAppends(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var table Table
		first := extend(&table, cash, Base{})
		var drained atomic.Bool
		go func() {
			table.Drain(t.Context(), []eventstore.StreamID{cash})
			drained.Store(true)
		}()
		synctest.Wait()
		if drained.Load() {
			t.Error("Drain has not waited")
		}
		extend(&table, cash, after(first))
		first.Fate.Settle(true)
		synctest.Wait()
		if !drained.Load() {
			t.Error("Drain waits for a later append")
		}
	})
}

// turnLocks is a Store that counts its turns.
type turnLocks struct {
	Store
	refuse      bool
	taken, held atomic.Int64
}

func (l *turnLocks) LockTurn(context.Context, ...eventstore.StreamID) func() {
	if l.refuse {
		return nil
	}
	l.taken.Add(1)
	l.held.Add(1)
	return func() { l.held.Add(-1) }
}

func TestCommandsShareATurnUntilItCloses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks := &turnLocks{}
		table := Table{Store: locks}
		want := func(when string, taken, held int64) {
			t.Helper()
			synctest.Wait()
			if locks.taken.Load() != taken || locks.held.Load() != held {
				t.Fatalf("%s: got %d turns with %d held, want %d with %d", when, locks.taken.Load(), locks.held.Load(), taken, held)
			}
		}
		if table.JoinTurn(t.Context(), cash) != nil {
			t.Fatal("a stream that is not contested has a turn")
		}
		table.Contest(cash)
		first := table.JoinTurn(t.Context(), cash)
		second := table.JoinTurn(t.Context(), cash)
		want("two commands at once", 1, 1)

		table.JoinTurn(t.Context(), cash)() // starts the turn's length
		time.Sleep(turnLength)              // advances the fake clock of synctest
		tip := extend(&table, cash, Base{})
		tip.Fate.Settle(true)
		table.Remove([]*Tip{tip}) // closes the turn
		late := make(chan func())
		go func() { late <- table.JoinTurn(t.Context(), cash) }()
		first()
		want("one command is left", 1, 1)
		second()
		want("the next turn", 2, 1)
		(<-late)()
		want("all have left", 2, 0)

		time.Sleep(contestLength) // advances the fake clock of synctest, without a sign of another writer
		if table.Contested(cash) {
			t.Error("the contest has not ended")
		}
	})
}

func TestContestEndsWithoutALock(t *testing.T) {
	table := Table{Store: &turnLocks{refuse: true}}
	table.Contest(cash)
	if leave := table.JoinTurn(t.Context(), cash); leave != nil {
		leave()
	}
	if table.Contested(cash) {
		t.Error("the next command would wait for the lock too")
	}
}

func TestContestsAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var table Table
		for i := range 2 * maxContests {
			table.Contest(eventstore.StreamID{Category: "account", ID: strconv.Itoa(i)})
		}
		if n := len(table.turns.contests); n != maxContests {
			t.Errorf("got %d contests, want %d", n, maxContests)
		}
		time.Sleep(2 * contestLength) // advances the fake clock of synctest past all contests
		table.Contest(cash)
		if n := len(table.turns.contests); n != 1 {
			t.Errorf("got %d contests, want only the new one", n)
		}
	})
}
