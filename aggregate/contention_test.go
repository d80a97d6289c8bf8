package aggregate_test

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// Commands on one aggregate run one at a time. Commands on different aggregates do not wait for each other.
func TestCommandsQueuePerStream(t *testing.T) {
	t.Parallel()
	store := newStub()
	accounts, others := newAccounts(store), newAccounts(store) // the queues are shared by the whole process
	var inside, most atomic.Int32
	attempts := atomic.Int32{}
	var all sync.WaitGroup
	for i := range 50 {
		repository := accounts
		if i%2 == 1 {
			repository = others
		}
		all.Go(func() {
			result, err := repository.Handle(t.Context(), "a", func(a Account) ([]Event, error) {
				most.Store(max(most.Load(), inside.Add(1)))
				defer inside.Add(-1)
				runtime.Gosched()
				return Withdraw{0}.Decide(a)
			})
			if err != nil {
				t.Error(err)
			}
			attempts.Add(int32(result.Attempts))
		})
	}
	all.Wait()
	if most.Load() != 1 || attempts.Load() != 50 {
		t.Errorf("got %d concurrent decisions and %d attempts, want 1 and 50", most.Load(), attempts.Load())
	}
	// Two decisions can overlap only on different streams, or with WithoutLanes.
	for name, repository := range map[string]*aggregate.Repository[Account, Event]{
		"other streams": accounts, "WithoutLanes": newAccounts(store, aggregate.WithoutLanes()),
	} {
		var both sync.WaitGroup
		both.Add(2)
		for i := range 2 {
			all.Go(func() {
				id := "b"
				if name == "other streams" {
					id += fmt.Sprint(i)
				}
				first := true
				_, err := repository.Handle(t.Context(), id, func(Account) ([]Event, error) {
					if first {
						first = false
						both.Done()
						both.Wait()
					}
					return []Event{Deposited{1}}, nil
				})
				if err != nil {
					t.Error(err)
				}
			})
		}
		all.Wait()
	}
}

func TestStreamQueueIsReleasedOnEveryPath(t *testing.T) {
	t.Parallel()
	synctest.Test(t, testStreamQueueIsReleased)
}

// The clock of a synctest bubble advances only while the command waits, however slow the machine is.
func testStreamQueueIsReleased(t *testing.T) {
	store := newStub()
	accounts := newAccounts(store)
	cancelled, cancel := context.WithCancel(t.Context())
	cancel()
	for _, f := range []func(){
		func() {
			_, _ = accounts.Handle(t.Context(), "a", func(Account) ([]Event, error) { panic("boom") }, key("k"))
		},
		func() { _, _ = accounts.Handle(t.Context(), "a", Withdraw{1}.Decide) },
		func() { _, _ = accounts.Handle(cancelled, "a", Deposit{1}.Decide, key("k")) },
		func() {
			_, _ = accounts.Handle(t.Context(), "a", func(Account) ([]Event, error) { runtime.Goexit(); return nil, nil })
		},
	} {
		done := make(chan struct{})
		go func() {
			defer close(done)
			defer func() { _ = recover() }()
			f()
		}()
		<-done
	}
	start := time.Now()
	result := must[accountResult](t)(accounts.Handle(t.Context(), "a", Deposit{1}.Decide, key("k")))
	if took := time.Since(start); took > 0 || result.Repeated {
		t.Errorf("command after the failures: took %s with result %+v, want a first execution without waiting", took, result)
	}
	// Waiting in the queue ends with the context.
	waits, cancel := context.WithCancel(t.Context())
	_, err := accounts.Handle(t.Context(), "a", func(Account) ([]Event, error) {
		cancel()
		_, err := accounts.Handle(waits, "a", Deposit{1}.Decide)
		return nil, err
	})
	if !errors.Is(err, context.Canceled) || !strings.Contains(err.Error(), "wait for earlier commands") {
		t.Errorf("got %v, want context.Canceled while waiting in the queue", err)
	}
}

// A nested command with the same stream and key proceeds after the hold timeout.
func TestNestedCommandsDoNotHang(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	store := newStub()
	accounts := newAccounts(store)
	runs := 0
	result, err := accounts.Handle(t.Context(), "a", func(Account) ([]Event, error) {
		if runs++; runs == 1 {
			inner, err := accounts.Handle(t.Context(), "a", Withdraw{0}.Decide, key("k"))
			if err != nil || inner.Repeated {
				return nil, fmt.Errorf("inner: %+v, %w", inner, err)
			}
		}
		return []Event{Deposited{1}}, nil
	}, key("k"))
	// The inner command stored the key's outcome, so the outer one is a duplicate.
	if err != nil || !result.Repeated || result.Version != 1 || len(streamOf(t, store, "a")) != 1 {
		t.Errorf("got %+v, %v, want a duplicate at version 1", result, err)
	}
}

// On a retry, Transact enters the queues of the streams that it used, in a global order.
func TestTransactQueuesAfterConflict(t *testing.T) {
	t.Parallel()
	store := newStub()
	accounts := newAccounts(store)
	var all sync.WaitGroup
	for i := range 20 {
		from, to := "a", "b"
		if i%2 == 1 {
			from, to = to, from
		}
		all.Go(func() {
			_, err := aggregate.Transact(t.Context(), store, func(w *aggregate.Work) error {
				if err := accounts.In(w, from).Decide(Withdraw{0}.Decide); err != nil {
					return err
				}
				runtime.Gosched()
				return accounts.In(w, to).Decide(Withdraw{0}.Decide)
			}, aggregate.WithRetry(aggregate.Retry{Retries: 50}))
			if err != nil {
				t.Error(err)
			}
		})
	}
	all.Wait()
	if a, b := len(streamOf(t, store, "a")), len(streamOf(t, store, "b")); a != 20 || b != 20 {
		t.Errorf("got %d and %d events, want 20 each", a, b)
	}
}

// countingStore counts the events that are read from it.
type countingStore struct {
	*stub
	events atomic.Int32
}

func (c *countingStore) ReadStream(ctx context.Context, id eventstore.StreamID, r eventstore.Range) iter.Seq2[eventstore.RecordedEvent, error] {
	return func(yield func(eventstore.RecordedEvent, error) bool) {
		for e, err := range c.stub.ReadStream(ctx, id, r) {
			c.events.Add(1)
			if !yield(e, err) {
				return
			}
		}
	}
}

func TestRetryReadsOnlyNewEvents(t *testing.T) {
	t.Parallel()
	for _, opts := range [][]aggregate.Option{nil, {aggregate.WithoutLanes()}} {
		store := &countingStore{stub: newStub()}
		shelves := newShelves(store, opts...)
		items := make([]string, 500)
		for i := range items {
			items[i] = "pen"
		}
		must[aggregate.Result[shelf]](t)(shelves.Handle(t.Context(), "a", stock(items...)))
		store.events.Store(0)
		runs := 0
		result, err := shelves.Handle(t.Context(), "a", func(s shelf) ([]event, error) {
			if s.Stock["pen"] != 500-runs {
				t.Errorf("run %d: got %d pens, want one fewer than 500 per earlier run", runs, s.Stock["pen"])
			}
			if runs++; runs < 3 {
				encoded, err := shelfCatalog.Encode(reserved{"pen"})
				if err != nil {
					return nil, err
				}
				if _, err := store.Append(t.Context(), eventstore.To(shelfType.Stream("a"), eventstore.Exactly(eventstore.Version(499+runs)), encoded)); err != nil {
					return nil, err
				}
			}
			s.Stock["pen"] = -1000 // a decision must not do this
			return []event{reserved{"pen"}}, nil
		})
		if err != nil || runs != 3 || result.Version != 503 {
			t.Fatalf("got %d runs, %+v, %v, want 3 runs and version 503", runs, result, err)
		}
		if n := store.events.Load(); n != 500+2+2 {
			t.Errorf("read %d events, want 500 plus one known and one new event for each of 2 retries", n)
		}
	}
}

func TestIfVersion(t *testing.T) {
	t.Parallel()
	store := newStub()
	accounts := newAccounts(store)
	ctx := t.Context()
	must[accountResult](t)(accounts.Handle(ctx, "a", Deposit{100}.Decide))
	for _, test := range []struct {
		want eventstore.ExpectedVersion
		ok   bool
	}{
		{eventstore.Exactly(1), true}, {eventstore.Exactly(1), false}, {eventstore.NoStream, false}, {eventstore.StreamExists, true}, {eventstore.AnyVersion, true},
	} {
		result, err := accounts.Handle(ctx, "a", Deposit{1}.Decide, aggregate.IfVersion(test.want))
		var other *aggregate.VersionError
		if (err == nil) != test.ok || err != nil && (!errors.As(err, &other) || other.Have != result.Version || result.State.Balance == 0 || !errors.Is(err, aggregate.ErrVersion)) {
			t.Errorf("%s: got %+v, %v, want success if the version matches and a VersionError otherwise", test.want, result, err)
		}
	}
	must[accountResult](t)(accounts.Handle(aggregates.ContextWithVersion(ctx, eventstore.NoStream), "b", Deposit{1}.Decide))
	if _, err := accounts.Handle(aggregates.ContextWithVersion(ctx, eventstore.NoStream), "b", Deposit{1}.Decide); !errors.Is(err, aggregate.ErrVersion) {
		t.Errorf("version from the context: got %v, want ErrVersion", err)
	}
	if _, err := accounts.Handle(aggregates.ContextWithVersion(ctx, eventstore.NoStream), "b", Deposit{1}.Decide, aggregate.IfVersion(eventstore.AnyVersion)); err != nil {
		t.Errorf("got %v, want AnyVersion to override the context", err)
	}
	// The version is also checked in the append, so the command is not merged.
	runs := 0
	_, err := accounts.Handle(ctx, "b", func(Account) ([]Event, error) {
		if runs++; runs == 1 {
			must[accountResult](t)(otherProcess(store).Handle(ctx, "b", Deposit{1}.Decide))
		}
		return []Event{Deposited{1}}, nil
	}, aggregate.IfVersion(eventstore.Exactly(2)))
	if !errors.Is(err, aggregate.ErrVersion) || runs != 1 {
		t.Errorf("concurrent write: got %v after %d runs, want ErrVersion after 1", err, runs)
	}
	// The version of a duplicate is not checked.
	opts := []aggregate.HandleOption{key("k"), aggregate.IfVersion(eventstore.Exactly(3))}
	must[accountResult](t)(accounts.Handle(ctx, "b", Deposit{1}.Decide, opts...))
	if again := must[accountResult](t)(accounts.Handle(ctx, "b", Deposit{1}.Decide, opts...)); !again.Repeated || again.Version != 4 {
		t.Errorf("got %+v, want a duplicate at version 4", again)
	}
}

func TestRetryStormOnOneKey(t *testing.T) {
	t.Parallel()
	store := newStub()
	accounts := newAccounts(store)
	var all sync.WaitGroup
	var runs, firsts atomic.Int32
	for range 200 {
		all.Go(func() {
			result, err := accounts.Handle(t.Context(), "a", func(Account) ([]Event, error) {
				runs.Add(1)
				return []Event{Deposited{1}}, nil
			}, key("storm"))
			if err != nil || result.Version != 1 || result.State.Balance != 1 {
				t.Errorf("got %+v, %v, want version 1 and balance 1", result, err)
			}
			if !result.Repeated {
				firsts.Add(1)
			}
		})
	}
	all.Wait()
	if runs.Load() != 1 || firsts.Load() != 1 || len(streamOf(t, store, "a")) != 1 {
		t.Errorf("got %d runs and %d results without Repeated, want 1 each", runs.Load(), firsts.Load())
	}
}

func TestTellIfRunning(t *testing.T) {
	t.Parallel()
	store := newStub()
	accounts := newAccounts(store)
	failFast := key("k", aggregate.TellIfRunning())
	var running *eventstore.InProgressError
	must[accountResult](t)(accounts.Handle(t.Context(), "a", func(Account) ([]Event, error) {
		if _, err := accounts.Handle(t.Context(), "a", mustNotDecide(t), failFast); !errors.As(err, &running) || running.Key != "k" {
			t.Errorf("same process: got %v, want an InProgressError", err)
		}
		if _, err := newAccounts(&otherProcessStore{store}).Handle(t.Context(), "a", mustNotDecide(t), failFast); !errors.As(err, &running) {
			t.Errorf("other process: got %v, want an InProgressError", err)
		}
		return []Event{Deposited{1}}, nil
	}, failFast))
	if again := must[accountResult](t)(accounts.Handle(t.Context(), "a", differentDecision, failFast)); !again.Repeated || len(store.once.held) != 0 || store.once.holds != 2 {
		t.Errorf("got %+v with held keys %v, want a duplicate and no held keys", again, store.once.held)
	}
	// A panic releases the key.
	func() {
		defer func() { _ = recover() }()
		_, _ = accounts.Handle(t.Context(), "a", func(Account) ([]Event, error) { panic("boom") }, key("p", aggregate.TellIfRunning()))
	}()
	if _, err := accounts.Handle(t.Context(), "a", Deposit{1}.Decide, key("p", aggregate.TellIfRunning())); err != nil {
		t.Error(err)
	}
	// Waiting ends with the context.
	ctx, cancel := context.WithCancel(t.Context())
	must[accountResult](t)(accounts.Handle(t.Context(), "a", func(Account) ([]Event, error) {
		cancel()
		if _, err := accounts.Handle(ctx, "a", mustNotDecide(t), key("w")); !errors.Is(err, context.Canceled) {
			t.Errorf("got %v, want context.Canceled", err)
		}
		return nil, nil
	}, key("w")))
}

// The cache never holds an uncommitted state, however the command failed.
func TestFailedCommandsLeaveNoCachedState(t *testing.T) {
	t.Parallel()
	broken := errors.New("disk on fire")
	for name, fail := range map[string]func(store *stub) error{
		"append fails": func(store *stub) error {
			store.append = func(appendFunc, []eventstore.Write) (eventstore.AppendResult, error) {
				return eventstore.AppendResult{}, broken
			}
			return broken
		},
		"lock's commit fails": func(store *stub) error {
			store.lock = func(f func() error) error {
				store.append = func(appendFunc, []eventstore.Write) (eventstore.AppendResult, error) {
					return eventstore.AppendResult{}, nil // rolled back later
				}
				_ = f()
				return broken
			}
			return broken
		},
	} {
		store := newStub()
		shelves := newShelves(store, aggregate.WithCache(1<<20))
		must[aggregate.Result[shelf]](t)(shelves.Handle(t.Context(), "a", stock("pen")))
		want := fail(store)
		for _, opts := range [][]aggregate.HandleOption{{aggregate.Exclusive()}, {aggregate.Exclusive(), key(name)}} {
			if _, err := shelves.Handle(t.Context(), "a", reserve("pen"), opts...); !errors.Is(err, want) {
				t.Errorf("%s: got %v, want the store's error", name, err)
			}
		}
		store.append, store.lock = nil, nil
		// The same holds for a decision that modifies the state and then refuses.
		_, err := shelves.Handle(t.Context(), "a", func(s shelf) ([]event, error) { s.Stock["pen"] = 0; return nil, errOutOfStock })
		result, err2 := shelves.Handle(t.Context(), "a", reserve("pen"))
		if err != errOutOfStock || err2 != nil || result.Version != 2 {
			t.Errorf("%s: got %v, then %+v, %v, want errOutOfStock, then version 2", name, err, result, err2)
		}
		// The caller owns the returned state.
		result.State.Stock["pen"] = 100
		if loaded := must[aggregate.Loaded[shelf]](t)(shelves.Load(t.Context(), "a")); loaded.State.Stock["pen"] != 0 {
			t.Errorf("%s: got %+v after modifying a result, want an unchanged cache", name, loaded)
		}
	}
}
