package linearizability

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/anishathalye/porcupine"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/memory"
	"github.com/daybook-go/daybook/internal/command/ability"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// memoryProcess wraps an in-memory store, so that it looks like the store of another process.
type memoryProcess struct {
	ability.Fake
	*memory.Store
}

// onEngines runs a test on each engine, with two stores that share one log as two processes would.
func onEngines(t *testing.T, test func(t *testing.T, stores [2]aggregate.Store)) {
	t.Helper()
	t.Run("memory", func(t *testing.T) {
		t.Parallel()
		store := memory.New(memory.Config{})
		test(t, [2]aggregate.Store{store, &memoryProcess{Store: store}})
	})
	t.Run("postgres", func(t *testing.T) {
		t.Parallel()
		pool := pgtest.New(t, pgtest.WithMaxConns(24))
		var stores [2]aggregate.Store
		for i := range stores {
			store := livetest.Store(t, pool, pgstore.Config{MaxConns: 12})
			stores[i] = store
		}
		test(t, stores)
	})
}

const accountCount = 100

// client sends orders. It resends them after a timeout, and sometimes sends a duplicate on purpose.
type client struct {
	random  *rand.Rand
	clock   *clock
	number  int
	history [accountCount][]porcupine.Operation
	taken   [accountCount]int64
	resent  int
	merged  int
}

func (c *client) send(ctx context.Context, accounts []*aggregate.Repository[Account, Event], n int) error {
	accountID := min(c.random.IntN(accountCount), c.random.IntN(accountCount)) // favors low IDs, to create contention
	o := order{take: 1 + c.random.Int64N(40), key: fmt.Sprintf("%d-%d", c.number, n)}
	if c.random.IntN(5) == 0 {
		o.take, o.put = 0, o.take
	}
	called := c.clock.now.Add(1)
	unsure := false
	for try := range 200 {
		callCtx, cancel := ctx, context.CancelFunc(func() {})
		if try < 3 && c.random.IntN(8) == 0 {
			callCtx, cancel = context.WithTimeout(ctx, time.Duration(c.random.Int64N(int64(4*time.Millisecond))))
		}
		accounts := accounts[c.random.IntN(len(accounts))]
		result, err := accounts.Handle(callCtx, fmt.Sprint(accountID), o.Decide, key(o.key, aggregate.InScope("clients")))
		cancel()
		c.merged += result.Merged
		answer, err := answerOf(result, err)
		if err != nil {
			if temporary := eventstore.IsRetryable(err) || errors.Is(err, context.DeadlineExceeded) || errors.Is(err, eventstore.ErrUnconfirmed); !temporary || ctx.Err() != nil {
				return fmt.Errorf("%s: %w", o.key, err)
			}
			unsure = true
			c.resent++
			continue
		}
		answer.unsure = unsure
		c.history[accountID] = append(c.history[accountID], porcupine.Operation{ClientId: c.number, Input: o, Output: answer, Call: called, Return: c.clock.now.Add(1)})
		if answer.accepted && (!answer.repeated || unsure) {
			c.taken[accountID] += o.take - o.put
		}
		if c.random.IntN(6) == 0 {
			return c.sendAgain(ctx, accounts, accountID, o, answer)
		}
		return nil
	}
	return fmt.Errorf("%s: no answer", o.key)
}

// sendAgain resends an order that already has an answer, and checks that it is treated as a duplicate.
func (c *client) sendAgain(ctx context.Context, accounts *aggregate.Repository[Account, Event], accountID int, o order, first answer) error {
	called := c.clock.now.Add(1)
	result, err := accounts.Handle(ctx, fmt.Sprint(accountID), o.Decide, key(o.key, aggregate.InScope("clients")))
	answer, err := answerOf(result, err)
	if err != nil {
		return err
	}
	if !answer.repeated || answer.accepted != first.accepted {
		return fmt.Errorf("%s: got %+v, then %+v, want a duplicate of the first answer", o.key, first, answer)
	}
	c.resent++
	c.history[accountID] = append(c.history[accountID], porcupine.Operation{ClientId: c.number, Input: o, Output: answer, Call: called, Return: c.clock.now.Add(1)})
	return nil
}

// 64 clients in two processes withdraw from 100 accounts, time out and retry. Each account's history must be
// linearizable, and its balance must match the accepted commands.
func TestManyClients(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	onEngines(t, func(t *testing.T, stores [2]aggregate.Store) {
		const clients, opening = 64, 300
		retry := aggregate.WithRetry(aggregate.Retry{Retries: 10, Base: time.Millisecond, Cap: 20 * time.Millisecond})
		accounts := []*aggregate.Repository[Account, Event]{
			aggregate.NewRepository(stores[0], mergingAccounts, retry), aggregate.NewRepository(stores[0], mergingAccounts, retry, aggregate.WithoutLanes()),
			aggregate.NewRepository(stores[1], mergingAccounts, retry, aggregate.WithCache(1<<20)), aggregate.NewRepository(stores[1], mergingAccounts, retry),
		}
		var c clock
		history := make([][]porcupine.Operation, accountCount)
		for i := range accountCount {
			o := order{put: opening}
			called := c.now.Add(1)
			result, err := accounts[0].Handle(t.Context(), fmt.Sprint(i), o.Decide)
			answer, err := answerOf(result, err)
			if err != nil {
				t.Fatal(err)
			}
			history[i] = append(history[i], porcupine.Operation{ClientId: clients, Input: o, Output: answer, Call: called, Return: c.now.Add(1)})
		}
		total := max(testscale.N(10_000), 1000)
		var next atomic.Int64
		var all sync.WaitGroup
		allClients := make([]*client, clients)
		for i := range allClients {
			allClients[i] = &client{random: rand.New(rand.NewPCG(uint64(i), 4)), clock: &c, number: i}
			all.Go(func() {
				for n := next.Add(1); n <= int64(total); n = next.Add(1) {
					if err := allClients[i].send(t.Context(), accounts, int(n)); err != nil {
						t.Error(err)
						return
					}
				}
			})
		}
		all.Wait()
		again, merged := 0, 0
		for i := range accountCount {
			balance := int64(opening)
			for _, c := range allClients {
				history[i] = append(history[i], c.history[i]...)
				balance -= c.taken[i]
			}
			loaded, err := accounts[0].Load(t.Context(), fmt.Sprint(i), aggregate.FromEvents())
			if err != nil || loaded.State.Balance != balance || balance < 0 {
				t.Errorf("account %d: got %+v, %v, want balance %d", i, loaded, err, balance)
			}
			if !linearizable(t, history[i]) {
				t.Errorf("account %d: no serial order explains %d answers", i, len(history[i]))
			}
		}
		for _, c := range allClients {
			again, merged = again+c.resent, merged+c.merged
		}
		if again == 0 {
			t.Error("nothing was sent again")
		}
		t.Logf("%d commands, %d sent again, %d merged", total, again, merged)
	})
}
