package failover

import (
	"fmt"
	"sync"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/testkit/banktest"
)

func auditBank(t *testing.T, journal *banktest.Journal, pool *pgxpool.Pool) banktest.Summary {
	t.Helper()
	summary, err := journal.Audit(t.Context(), pool)
	t.Logf("%+v", summary)
	check(t, err)
	return summary
}

// Two Apps transfer between hot accounts while their connections are ended, and through a failover that loses commits.
func TestHotAccountsSurviveFailoverWithLostCommits(t *testing.T) {
	t.Parallel()
	banktest.EachVariant(t, testHotAccountsSurviveFailoverWithLostCommits)
}

func testHotAccountsSurviveFailoverWithLostCommits(t *testing.T, journal *banktest.Journal, start banktest.Starter) {
	c := newCluster(t)
	first := start(t, c.pool)
	second := start(t, c.pool)
	standby := c.standby(nil)
	stop := journal.Load(t, 32, first.Tell, second.Tell)
	for range 3 {
		journal.Advance(t, 50)
		c.exec(c.primary.Load(), "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE backend_type = 'client backend' AND pid <> pg_backend_pid()")
	}
	journal.Advance(t, 50)
	journal.Losing(func() {
		c.disconnect(standby)
		journal.Advance(t, 100)
		c.promote(standby)
	})
	journal.Advance(t, 200)
	journal.AwaitVeto(t)
	stop()
	if got := auditBank(t, journal, c.pool); got.Lost == 0 {
		t.Error("the failover lost no order, so the test proves too little")
	}
}

// A busy App may decide on a cached state without a read. Here a failover has lost the cached states, and another App has
// brought their streams back to the same versions, so a check of versions alone would pass.
func TestBusyAppAppendsNothingToLostStates(t *testing.T) {
	t.Parallel()
	c := newCluster(t)
	stale := banktest.New(c.pool)
	fresh := banktest.New(c.pool)
	t.Cleanup(stale.App.Close)
	t.Cleanup(fresh.App.Close)
	var journal banktest.Journal
	send := func(bank *banktest.Bank, id string, keyed bool, want banktest.Verdict, moves ...banktest.Move) {
		t.Helper()
		o := banktest.Order{ID: id, Keyed: keyed, Moves: moves}
		if got := journal.Call(t.Context(), bank.Tell, o, 0); got.Verdict != want {
			t.Errorf("%+v: got %+v, want %s", o, got, want)
		}
	}
	// Each case has an account whose balance was lost and is now another. Each runs with a key and without.
	type lostState struct {
		lost, now int64
		moves     func(account string) []banktest.Move
		want      banktest.Verdict
	}
	withdraw := func(account string) []banktest.Move { return []banktest.Move{banktest.Debit(account, 50)} }
	pay := func(account string) []banktest.Move {
		return append(withdraw(account), banktest.Credit(account+"_payee", 50))
	}
	receive := func(account string) []banktest.Move {
		return []banktest.Move{banktest.Credit(account+"_other", 5), banktest.Credit(account, 5)}
	}
	read := func(account string) []banktest.Move { return []banktest.Move{{Account: account}} }
	rely := func(account string) []banktest.Move {
		return append(read(account), banktest.Credit(account+"_other", 5))
	}
	cases := []lostState{
		{100, 1, withdraw, banktest.Refused}, {1, 100, withdraw, banktest.Done}, {100, 100, withdraw, banktest.Done},
		{100, 1, pay, banktest.Refused}, {1, 100, pay, banktest.Done},
		{100, 1, receive, banktest.Done}, {100, 1, read, banktest.Done}, {100, 1, rely, banktest.Done},
	}
	each := func(do func(account string, keyed bool, s lostState)) {
		for i, s := range cases {
			do(fmt.Sprint("keyed", i), true, s)
			do(fmt.Sprint("unkeyed", i), false, s)
		}
	}

	stale.KeepBusy(t)
	standby := c.standby(nil)
	journal.Losing(func() {
		c.disconnect(standby)
		each(func(account string, _ bool, s lostState) {
			send(stale, "lost "+account, false, banktest.Done, banktest.Credit(account, s.lost))
		})
		c.promote(standby)
	})
	each(func(account string, _ bool, s lostState) {
		send(fresh, "new "+account, false, banktest.Done, banktest.Credit(account, s.now))
	})

	// An App stops trusting its cache after a few wrong states, so all orders load their accounts before any appends.
	var loaded, running sync.WaitGroup
	arrive := map[string]func(){}
	each(func(account string, _ bool, _ lostState) {
		loaded.Add(1)
		arrive[account] = sync.OnceFunc(loaded.Done)
	})
	stale.Deciding = func(o banktest.Order, m banktest.Move) {
		if m.Account == o.ID {
			arrive[o.ID]()
			loaded.Wait()
		}
	}
	each(func(account string, keyed bool, s lostState) {
		running.Go(func() {
			defer arrive[account]() // a failed order may never decide
			send(stale, account, keyed, s.want, s.moves(account)...)
		})
	})
	running.Wait()
	auditBank(t, &journal, c.pool)
}
