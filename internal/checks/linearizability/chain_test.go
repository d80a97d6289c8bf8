package linearizability

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/daybook-go/daybook/internal/testkit/banktest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// chain is a row of orders on one account, which have all decided while the append of the first is held back.
type chain struct {
	orders  []banktest.Order
	cancels []context.CancelFunc
	ended   []chan struct{}
	// elsewhere executes an order in another App.
	elsewhere func(banktest.Order)
}

// newChain returns orders that pay into an account and out of it, and a last one that overdraws it.
func newChain(account string) *chain {
	c := new(chain)
	for i := range 9 {
		other := fmt.Sprint(account, "_", i)
		moves := [][]banktest.Move{
			{banktest.Credit(account, 30)},
			{banktest.Debit(account, 10), banktest.Credit(other, 10)},
			{banktest.Credit(other, 5), banktest.Credit(account, 5)},
			{banktest.Debit(account, 5)},
		}[i%4]
		c.orders = append(c.orders, banktest.Order{ID: other, Moves: moves, Keyed: i%3 != 2, Sent: i%2 == 1})
	}
	c.orders = append(c.orders, banktest.Order{ID: account + "_last", Moves: []banktest.Move{banktest.Debit(account, 1000)}, Keyed: true})
	return c
}

// Orders decide on the states that earlier, uncommitted orders leave. Whatever then happens to one of those, the others
// get answers that the log explains.
func TestOrdersBehindAnUncommittedAppend(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pool := pgtest.New(t)
	var wire banktest.Wire
	bank := banktest.New(wired(t, pool, &wire))
	other := banktest.New(pool)
	t.Cleanup(bank.App.Close)
	t.Cleanup(other.App.Close)
	bank.KeepBusy(t)     // a lone order would keep the account to itself
	var decided sync.Map // by order and account
	bank.Deciding = func(o banktest.Order, m banktest.Move) { decided.Store([2]string{o.ID, m.Account}, true) }

	for account, test := range map[string]struct {
		fate          banktest.Fate // of the first append
		before, while func(*chain)
		shared        int // the least number of events that share the transaction of the previous one
	}{
		// The four later orders that use Handle have queued their appends when the last order decides.
		"commit":      {shared: 3},
		"cut_request": {fate: banktest.CutRequest},
		"cut_reply":   {fate: banktest.CutReply},
		"conflict": {while: func(c *chain) {
			c.elsewhere(banktest.Order{ID: "intruder", Moves: c.orders[0].Moves})
		}},
		"duplicate": {before: func(c *chain) { c.elsewhere(c.orders[4]) }},
		"withdrawn": {while: func(c *chain) {
			c.cancels[4]()
			<-c.ended[4]
		}},
		"first_cancelled": {fate: banktest.CutRequest, while: func(c *chain) { c.cancels[0]() }},
	} {
		t.Run(account, func(t *testing.T) {
			var journal banktest.Journal
			c := newChain(account)
			c.elsewhere = func(o banktest.Order) {
				if got := journal.Call(t.Context(), other.Tell, o, 0); got.Verdict != banktest.Done {
					t.Errorf("%s in the other App: got %+v, want it done", o.ID, got)
				}
			}
			c.elsewhere(banktest.Order{ID: account, Moves: []banktest.Move{banktest.Credit(account, 100)}})
			if test.before != nil {
				test.before(c)
			}
			var held atomic.Bool
			released := make(chan struct{})
			release := sync.OnceFunc(func() { close(released) })
			wire.Intercept(func() banktest.Fate {
				if held.Swap(true) {
					return banktest.Deliver
				}
				<-released
				return test.fate
			})
			var running sync.WaitGroup
			defer running.Wait()
			defer release()
			for i, o := range c.orders {
				ctx, cancel := context.WithCancel(t.Context())
				t.Cleanup(cancel)
				ended := make(chan struct{})
				c.cancels = append(c.cancels, cancel)
				c.ended = append(c.ended, ended)
				want := banktest.Done
				if i == len(c.orders)-1 {
					want = banktest.Refused
				}
				running.Go(func() {
					defer close(ended)
					got := journal.Call(ctx, bank.Tell, o, 0)
					if cut := i == 0 && got.Outage; got.Verdict != want && ctx.Err() == nil && !cut {
						t.Errorf("order %d: got %+v, want it %s", i, got, want)
					}
				})
				livetest.Eventually(t, o.ID+" decides behind the held append", func() bool {
					select {
					case <-ended: // an App that expects a duplicate looks it up without deciding
						return true
					default:
					}
					_, ok := decided.Load([2]string{o.ID, account})
					return ok && held.Load()
				})
			}
			if test.while != nil {
				test.while(c)
			}
			release()
			running.Wait()
			if got := audit(t, &journal, pool); got.Shared < test.shared {
				t.Errorf("%d events shared a transaction, want at least %d", got.Shared, test.shared)
			}
		})
	}
}
