package bus_test

import (
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"testing"
	"time"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/admission"
	"github.com/daybook-go/daybook/aggregate/bus"
)

// Several senders send each command concurrently. Each command takes effect once, and all its senders get the same
// result.
func TestConcurrentRepeatsTakeEffectOnce(t *testing.T) {
	const keys, senders = 20, 8
	gate, err := admission.New(admission.Config{Queue: keys * senders, MaxWaitNormal: time.Minute})
	if err != nil {
		t.Fatal(err)
	}
	f := newFixture(t, bus.Config{}, func(s *store) []bus.Middleware { return allMiddlewareWith(s, gate, slog.New(slog.DiscardHandler)) })
	var mu sync.Mutex
	versions := map[string]map[string]int{}
	var group sync.WaitGroup
	for n := range keys * senders {
		group.Go(func() {
			key := fmt.Sprint(n % keys)
			reply, err := f.Send(t.Context(), payIn{"1", 1}, bus.WithKey(key))
			mu.Lock()
			defer mu.Unlock()
			if versions[key] == nil {
				versions[key] = map[string]int{}
			}
			versions[key][fmt.Sprint(reply.Version, err)]++
		})
	}
	group.Wait()
	if n := len(events(t, f.store, "1")); n != keys {
		t.Fatalf("got %d events, want %d", n, keys)
	}
	for key, answers := range versions {
		if len(answers) != 1 {
			t.Fatalf("key %s: got results %v, want one", key, answers)
		}
	}
}

// Concurrent repeats get the stored refusal, although the decision would now succeed.
func TestConcurrentRepeatsGetStoredRefusal(t *testing.T) {
	f := newFixture(t, bus.Config{}, idempotent)
	if _, err := f.Send(t.Context(), payOut{"1", 1}, bus.WithKey("k")); err != errEmpty {
		t.Fatal(err)
	}
	var group sync.WaitGroup
	for range 16 {
		group.Go(func() {
			if _, err := f.Send(t.Context(), payIn{"1", 1}); err != nil {
				t.Error(err)
			}
			if reply, err := f.Send(t.Context(), payOut{"1", 1}, bus.WithKey("k")); !errors.Is(err, aggregate.ErrRefused) || !reply.Repeated {
				t.Errorf("got %+v, %v; want the repeated refusal", reply, err)
			}
		})
	}
	group.Wait()
	if n := len(events(t, f.store, "1")); n != 16 {
		t.Fatalf("got %d events, want 16", n)
	}
}
