package aggregate

import (
	"context"
	"errors"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/daybook-go/daybook/eventstore"
)

func (m *keyedMutex[K]) size() int {
	m.mu.Lock()
	defer m.mu.Unlock()
	return len(m.queues)
}

func TestKeyedMutexIsFIFO(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		locks := newKeyedMutex[string](time.Second)
		held, err := locks.lock(t.Context(), "a")
		if err != nil {
			t.Fatal(err)
		}
		other, err := locks.lock(t.Context(), "b") // another key is free
		if err != nil {
			t.Fatal(err)
		}
		var mu sync.Mutex
		var order []int
		inside := 0
		for i := range 20 {
			go func() {
				own, err := locks.lock(t.Context(), "a")
				if err != nil {
					t.Error(err)
					return
				}
				mu.Lock()
				order = append(order, i)
				if inside++; inside != 1 {
					t.Errorf("got %d concurrent holders, want 1", inside)
				}
				mu.Unlock()
				time.Sleep(10 * time.Millisecond) // synctest's fake clock
				mu.Lock()
				inside--
				mu.Unlock()
				locks.unlock("a", own, false)
				locks.unlock("a", own, true) // a second unlock does nothing
			}()
			synctest.Wait() // the goroutine is now queued
		}
		locks.unlock("a", held, false)
		time.Sleep(time.Second)
		synctest.Wait()
		if len(order) != 20 || !slices.IsSorted(order) {
			t.Errorf("got order %v, want 0 to 19", order)
		}
		locks.unlock("b", other, false)
		if n := locks.size(); n != 0 {
			t.Errorf("got %d keys after the last unlock, want 0", n)
		}
	})
}

func TestKeyedMutexPreemptsSlowHolder(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		locks := newKeyedMutex[string](time.Second)
		held, _ := locks.lock(t.Context(), "a")
		start := time.Now()
		entered := make([]time.Duration, 3)
		all := make([]*ticket, 3)
		for i := range 3 {
			go func() {
				all[i], _ = locks.lock(t.Context(), "a")
				entered[i] = time.Since(start)
			}()
			synctest.Wait()
			time.Sleep(100 * time.Millisecond)
		}
		time.Sleep(5 * time.Second)
		synctest.Wait()
		for i, d := range entered { // one waiter is admitted per second
			if want := time.Duration(i+1) * time.Second; d < want || d > want+10*time.Millisecond {
				t.Errorf("waiter %d got the lock after %s, want %s", i, d, want)
			}
		}
		locks.unlock("a", held, true) // a preempted holder must not release the current holder's lock
		locks.unlock("a", all[0], false)
		if locks.tryLock("a") != nil {
			t.Error("a preempted holder released the current holder's lock")
		}
		locks.unlock("a", all[2], false)
		if n := locks.size(); n != 0 {
			t.Errorf("got %d keys after the last unlock, want 0", n)
		}
	})
}

func TestKeyedMutexWaitEndsWithContext(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		locks := newKeyedMutex[string](time.Second)
		held, _ := locks.lock(t.Context(), "a")
		var errs []error
		var mu sync.Mutex
		for range 5 {
			ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
			go func() {
				defer cancel()
				_, err := locks.lock(ctx, "a")
				mu.Lock()
				defer mu.Unlock()
				errs = append(errs, err)
			}()
		}
		time.Sleep(200 * time.Millisecond)
		synctest.Wait()
		for _, err := range errs {
			if !errors.Is(err, context.DeadlineExceeded) {
				t.Error(err)
			}
		}
		if len(errs) != 5 {
			t.Errorf("got %d waiters that timed out, want 5", len(errs))
		}
		locks.unlock("a", held, false)
		if n := locks.size(); n != 0 {
			t.Errorf("got %d keys after the last unlock, want 0", n)
		}
	})
}

func TestKeyedMutexWakesAllWaiters(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		locks := newKeyedMutex[string](time.Hour)
		held, _ := locks.lock(t.Context(), "a")
		start := make(chan struct{})
		var all sync.WaitGroup
		all.Add(10)
		for range 10 {
			go func() {
				own, err := locks.lock(t.Context(), "a")
				all.Done()
				if err != nil {
					t.Error(err)
				}
				<-start
				locks.unlock("a", own, false)
			}()
		}
		synctest.Wait()
		locks.unlock("a", held, true)
		all.Wait() // every lock call has returned, and no waiter has unlocked
		if n := locks.size(); n != 0 {
			t.Errorf("got %d keys after waking all waiters, want 0", n)
		}
		close(start)
	})
}

// If a waiter is granted the lock just as it cancels, the lock passes to the next waiter.
func TestKeyedMutexSurvivesCanceledWaiters(t *testing.T) {
	t.Parallel()
	locks := newKeyedMutex[int](time.Hour)
	var all sync.WaitGroup
	for i := range 2000 {
		ctx, cancel := context.WithCancel(t.Context())
		all.Go(func() {
			own, err := locks.lock(ctx, i%3)
			if err == nil {
				locks.unlock(i%3, own, i%5 == 0)
			}
		})
		all.Go(cancel)
	}
	all.Wait()
	if n := locks.size(); n != 0 {
		t.Errorf("got %d keys after the last unlock, want 0", n)
	}
}

func TestLockQueuesTakesAllOrNone(t *testing.T) {
	t.Parallel()
	queues := newKeyedMutex[queueKey](time.Hour)
	a, b := queueKey{nil, eventstore.NewStreamID("shelf", "a")}, queueKey{nil, eventstore.NewStreamID("shelf", "b")}
	unlockB, _, err := lockQueues(t.Context(), queues, []queueKey{b})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, _, err := lockQueues(ctx, queues, []queueKey{a, b}); !errors.Is(err, context.Canceled) || queues.size() != 1 {
		t.Errorf("got %v with %d queues held, want context.Canceled and 1", err, queues.size())
	}
	unlockB()
	unlockBoth, _, err := lockQueues(t.Context(), queues, []queueKey{a, b})
	if err != nil || queues.size() != 2 {
		t.Fatalf("got %v with %d queues held, want 2", err, queues.size())
	}
	unlockBoth()
	if queues.size() != 0 {
		t.Errorf("got %d queues held, want 0", queues.size())
	}
}
