package failover

import (
	"fmt"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/testkit/banktest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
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
	c := newCluster(t)
	first, second := banktest.Start(t, c.pool), banktest.Start(t, c.pool)
	standby := c.standby(nil)
	var journal banktest.Journal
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
	stop()
	if got := auditBank(t, &journal, c.pool); got.Lost == 0 {
		t.Error("the failover lost no order, so the test proves too little")
	}
}

// A busy App may decide on a cached state without a read. Here a failover has lost the cached states, and another App has
// brought their streams back to the same versions, so a check of versions alone would pass.
func TestBusyAppAppendsNothingToLostStates(t *testing.T) {
	t.Parallel()
	c := newCluster(t)
	stale, fresh := banktest.New(c.pool), banktest.New(c.pool)
	t.Cleanup(stale.App.Close)
	t.Cleanup(fresh.App.Close)
	var journal banktest.Journal
	orders := 0
	send := func(bank *banktest.Bank, keyed bool, want banktest.Verdict, moves ...banktest.Move) {
		t.Helper()
		orders++
		o := banktest.Order{ID: fmt.Sprint("order", orders), Keyed: keyed, Moves: moves}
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

	standby := c.standby(nil)
	journal.Losing(func() {
		c.disconnect(standby)
		each(func(account string, _ bool, s lostState) {
			send(stale, false, banktest.Done, banktest.Credit(account, s.lost))
		})
		c.promote(standby)
	})
	each(func(account string, _ bool, s lostState) {
		send(fresh, false, banktest.Done, banktest.Credit(account, s.now))
	})
	release := keepBusy(t, stale)
	each(func(account string, keyed bool, s lostState) { send(stale, keyed, s.want, s.moves(account)...) })
	release()
	auditBank(t, &journal, c.pool)
}

// keepBusy keeps eight commands of a bank in their decisions until release is called.
func keepBusy(t *testing.T, bank *banktest.Bank) (release func()) {
	t.Helper()
	const commands = 8
	var deciding atomic.Int64
	var running sync.WaitGroup
	released := make(chan struct{})
	release = sync.OnceFunc(func() {
		close(released)
		running.Wait()
	})
	t.Cleanup(release)
	bank.Deciding = func(o banktest.Order, _ banktest.Move) {
		if o.ID == "slow" {
			deciding.Add(1)
			<-released
		}
	}
	for i := range commands {
		running.Go(func() {
			bank.Tell(t.Context(), banktest.Order{ID: "slow", Moves: []banktest.Move{{Account: fmt.Sprint("slow", i)}}}, 0)
		})
	}
	livetest.Eventually(t, "the slow commands decide", func() bool { return deciding.Load() >= commands })
	return release
}
