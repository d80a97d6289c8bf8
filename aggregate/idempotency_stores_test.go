package aggregate_test

import (
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore/memory"
)

func noWork(*aggregate.Work) error { return nil }

func TestKeyInProgressInOneStoreIsFreeInAnother(t *testing.T) {
	a, b := memory.New(memory.Config{}), memory.New(memory.Config{})
	key := aggregate.WithIdempotencyKey("k", aggregate.ForRequest(nil), aggregate.TellIfRunning())
	var inner aggregate.Receipt
	outer, err := aggregate.Transact(t.Context(), a, func(*aggregate.Work) (err error) {
		inner, err = aggregate.Transact(t.Context(), b, noWork, key)
		return err
	}, key)
	if err != nil || inner.Repeated || outer.Repeated || inner.Attempts != 1 {
		t.Errorf("got inner %+v, outer %+v, error %v, want both executed", inner, outer, err)
	}
}

func TestTrafficOfAnotherStoreDoesNotChangeAResult(t *testing.T) {
	quiet, busy := memory.New(memory.Config{}), memory.New(memory.Config{})
	send := func(store aggregate.Store, key string) aggregate.Receipt {
		return must[aggregate.Receipt](t)(aggregate.Transact(t.Context(), store, noWork, aggregate.WithIdempotencyKey(key, aggregate.ForRequest(nil))))
	}
	send(quiet, "0")
	for i := range 5000 { // more keys than a process remembers
		if send(busy, fmt.Sprint(i)).Repeated {
			t.Fatalf("key %d is a duplicate in a store that never saw it", i)
		}
	}
	if got := send(quiet, "0"); !got.Repeated || got.Attempts != 0 {
		t.Errorf("got %+v, want a duplicate that was recognized without running", got)
	}
}

func TestDuplicatesRunOneAtATimeAfterATransientFailure(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store, results := memory.New(memory.Config{}), make(chan error)
		defer close(results)
		var runs atomic.Int32
		for range 4 {
			go aggregate.Transact(t.Context(), store, func(*aggregate.Work) error {
				runs.Add(1)
				return <-results
			}, aggregate.WithIdempotencyKey("key", aggregate.ForRequest(nil)))
		}
		synctest.Wait()
		for _, result := range []error{aggregate.Transient(errors.New("timeout")), nil} {
			results <- result
			synctest.Wait()
			if n := runs.Load(); n != 2 {
				t.Fatalf("%d runs after the result %v, want 2", n, result)
			}
		}
	})
}
