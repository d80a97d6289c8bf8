package bus_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"testing"
	"time"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/admission"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore/memory"
	"github.com/daybook-go/daybook/internal/command/buses"
)

// The reply has the code of a stored refusal, both on the first call and on a repeat.
func TestRepeatKeepsRefusalCode(t *testing.T) {
	t.Parallel()
	store := memory.New(memory.Config{})
	tired, undeclared := errors.New("tired"), errors.New("undeclared refusal")
	b := buses.New(buses.Config{}, bus.Idempotent(store))
	for name, withoutKey := range map[string]bool{"till.pay-out": false, "till.pay-in": true} {
		handle := func(ctx context.Context, cents int64) (bus.Reply, error) {
			refusal := map[int64]error{1: tired, 2: undeclared, 3: nil}[cents]
			_, err := aggregate.Transact(ctx, store, func(*aggregate.Work) error { return refusal }, aggregate.Refuses("tired", tired))
			if err != nil {
				err = fmt.Errorf("pay: %w", err)
			}
			return bus.Reply{Refused: err != nil, Code: "own", Stored: true}, err
		}
		if withoutKey {
			bus.Handle(b, bus.TypeOf[payIn](name, bus.WithoutKey()), func(ctx context.Context, c payIn) (bus.Reply, error) { return handle(ctx, c.Cents) })
		} else {
			bus.Handle(b, bus.TypeOf[payOut](name), func(ctx context.Context, c payOut) (bus.Reply, error) { return handle(ctx, c.Cents) })
		}
	}
	for _, c := range []struct {
		payload any
		key     string
		code    string
		refused bool
		stored  bool
	}{
		{payOut{"1", 1}, "a", "tired", true, true},
		{payOut{"1", 2}, "b", "", true, true},
		{payOut{"1", 3}, "c", "own", false, false},
		{payIn{"1", 1}, "", "own", true, false},
	} {
		for i := range 2 {
			reply, err := b.Send(t.Context(), c.payload, bus.WithKey(c.key))
			if (err != nil) != c.refused || reply.Code != c.code || reply.Refused != c.refused || reply.Stored != c.stored {
				t.Errorf("%+v, call %d: got %+v, %v; want the Code, Refused and Stored of the test case", c.payload, i+1, reply, err)
			}
		}
	}
}

// A stored refusal sets Refused on the first call too, even if the handler does not set it.
func TestTransactRepeatsStoredRefusal(t *testing.T) {
	t.Parallel()
	store := memory.New(memory.Config{})
	undeclared := errors.New("undeclared refusal")
	b := buses.New(buses.Config{}, bus.Idempotent(store))
	bus.Handle(b, bus.TypeOf[payOut]("till.pay_out"), func(ctx context.Context, c payOut) (bus.Reply, error) {
		_, err := aggregate.Transact(ctx, store, func(*aggregate.Work) error {
			if c.Cents > 100 {
				return aggregate.Transient(undeclared)
			}
			return undeclared
		})
		return bus.Reply{}, err
	})
	for i := range 2 {
		reply, err := b.Send(t.Context(), payOut{"1", 1}, bus.WithKey("k"))
		if err == nil || err.Error() != undeclared.Error() || !reply.Refused || reply.Repeated != (i == 1) || bus.StateOf(reply, err) != bus.OperationRefused {
			t.Errorf("refusal, call %d: got %+v, %v; want refused, and repeated on call 2", i+1, reply, err)
		}
		reply, err = b.Send(t.Context(), payOut{"1", 101}, bus.WithKey("l"))
		if err == nil || reply.Refused || reply.Repeated || bus.StateOf(reply, err) != bus.OperationFailed {
			t.Errorf("transient error, call %d: got %+v, %v; want a failure", i+1, reply, err)
		}
	}
}

// Several senders send each command concurrently. Each command takes effect once, and all its senders get the same
// result.
func TestConcurrentRepeatsTakeEffectOnce(t *testing.T) {
	const keys, senders = 20, 8
	gate, err := admission.New(admission.Config{Queue: keys * senders, MaxWaitNormal: time.Minute})
	if err != nil {
		t.Fatal(err)
	}
	f := newFixture(t, buses.Config{}, func(s *store) []bus.Middleware { return allMiddlewareWith(s, gate, slog.New(slog.DiscardHandler)) })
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
	f := newFixture(t, buses.Config{}, idempotent)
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
