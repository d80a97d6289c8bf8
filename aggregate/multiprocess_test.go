package aggregate_test

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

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

// Many callers in two processes send the same key, and the command takes effect once.
func TestTwoProcessesWithOneKey(t *testing.T) {
	t.Parallel()
	onEngines(t, func(t *testing.T, stores [2]aggregate.Store) {
		accounts := [2]*aggregate.Repository[Account, Event]{newAccounts(stores[0]), newAccounts(stores[1])}
		for _, test := range []struct {
			name   string
			decide func(Account) ([]Event, error)
			want   error
		}{{"accepted", Deposit{5}.Decide, nil}, {"refused", Withdraw{100}.Decide, ErrFunds}} {
			var all sync.WaitGroup
			var firsts atomic.Int32
			for i := range 200 {
				all.Go(func() {
					result, err := accounts[i%2].Handle(t.Context(), "a", test.decide, key(test.name))
					if !errors.Is(err, test.want) {
						t.Errorf("%s: got the unexpected result %v", test.name, err)
					}
					if !result.Repeated {
						firsts.Add(1)
					}
					if err == nil && (result.Version != 1 || result.State.Balance != 5 || result.Token.IsZero()) {
						t.Errorf("%s: got %+v, want version 1, balance 5 and a token", test.name, result)
					}
				})
			}
			all.Wait()
			if firsts.Load() != 1 || len(streamOf(t, stores[0], "a")) != 1 {
				t.Errorf("%s: got %d results without Repeated and %d events, want 1 each", test.name, firsts.Load(), len(streamOf(t, stores[0], "a")))
			}
		}
		// TellIfRunning detects a call in the other process.
		failFast := key("tell", aggregate.TellIfRunning())
		result, err := accounts[0].Handle(t.Context(), "a", func(a Account) ([]Event, error) {
			if _, err := accounts[1].Handle(t.Context(), "a", mustNotDecide(t), failFast); !errors.Is(err, eventstore.ErrInProgress) {
				t.Errorf("got %v, want ErrInProgress", err)
			}
			return Deposit{1}.Decide(a)
		}, failFast)
		again, err2 := accounts[1].Handle(t.Context(), "a", differentDecision, failFast)
		if err != nil || err2 != nil || result.Repeated || !again.Repeated || again.Version != result.Version {
			t.Errorf("got %+v, %v, then %+v, %v, want a success and its duplicate", result, err, again, err2)
		}
	})
}

// Continuous writers in another process cannot starve a command, because its last attempt locks the stream.
func TestBusyStreamDoesNotStarveCommand(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	onEngines(t, func(t *testing.T, stores [2]aggregate.Store) {
		others := aggregate.NewRepository(stores[1], Type, aggregate.WithoutLanes(), // Type has no merge rules
			aggregate.WithRetry(aggregate.Retry{Retries: 1 << 20, Base: time.Microsecond, Cap: time.Microsecond}))
		one := aggregate.NewRepository(stores[0], Type)
		ctx, stop := context.WithTimeout(t.Context(), 3*time.Minute)
		defer stop()
		var all sync.WaitGroup
		var written atomic.Int64
		busy := make(chan struct{}, 16)
		for range 16 {
			all.Go(func() {
				for ctx.Err() == nil {
					if _, err := others.Handle(ctx, "hot", Deposit{1}.Decide); err == nil {
						written.Add(1)
						select {
						case busy <- struct{}{}:
						default:
						}
					}
				}
			})
		}
		awaitWrite := func() {
			t.Helper()
			select {
			case <-busy:
			case <-ctx.Done():
				t.Fatal("the other writers make no progress")
			}
		}
		for range 16 {
			awaitWrite()
		}
		exclusive := 0
		for i := range 10 {
			awaitWrite()
			var opts []aggregate.HandleOption
			if i%2 == 0 {
				opts = append(opts, key(fmt.Sprint(i)))
			}
			result, err := one.Handle(ctx, "hot", Deposit{1000}.Decide, opts...)
			if err != nil {
				t.Errorf("command %d: got %v after %d attempts, want success", i, err, result.Attempts)
			}
			if result.Attempts == 4 {
				exclusive++
			}
		}
		// With Exclusive, the first attempt succeeds.
		result, err := one.Handle(ctx, "hot", Deposit{1000}.Decide, aggregate.Exclusive())
		if err != nil || result.Attempts != 1 {
			t.Errorf("Exclusive: got %+v, %v, want success after 1 attempt", result, err)
		}
		stop()
		all.Wait()
		loaded := must[aggregate.Loaded[Account]](t)(one.Load(t.Context(), "hot"))
		if loaded.State.Balance/1000 < 11 || written.Load() == 0 {
			t.Errorf("got %+v with %d writes by others, want all 11 deposits and some other writes", loaded, written.Load())
		}
		t.Logf("%d of 10 needed the lock; others wrote %d", exclusive, written.Load())
	})
}
