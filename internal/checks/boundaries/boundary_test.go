package boundaries

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
)

func TestOnlyMatchingEventsConflict(t *testing.T) {
	onBothStores(t, func(t *testing.T, s store) {
		for _, c := range []struct {
			meanwhile any
			want      error
		}{
			{Blocked{[]string{"b", "a"}}, eventstore.ErrConflict},
			{Blocked{[]string{"b"}}, nil},
			{Cleaned{"a"}, nil},
			{Booked{Room: "c", Guest: "a"}, nil}, // the same value under another name
			{Booked{Room: "d", Guest: "ann"}, nil},
		} {
			_, err := book(t.Context(), s, "a", "ann", func(int) error { return put(t, s, "", c.meanwhile) }, once)
			if !errors.Is(err, c.want) {
				t.Errorf("after %#v: got %v, want %v", c.meanwhile, err, c.want)
			}
		}
		if stale, total := staleBookings(t, s); stale != 0 || total != 6 {
			t.Errorf("got %d stale bookings of %d, want 0 of 6", stale, total)
		}
	})
}

// A check for events above the highest position that was read passes this schedule wrongly, unless the read is fenced.
func TestEarlierPositionThatCommitsLater(t *testing.T) {
	t.Parallel()
	pool, s := newPostgres(t)
	slow := begin(t, pool)
	livetest.Check(t, put(t, livetest.InTx(s, slow), "", Blocked{[]string{"a"}})) // position 1
	livetest.Check(t, put(t, s, "", Blocked{[]string{"a"}}))                      // position 2

	var seen []int
	receipt, err := book(t.Context(), s, "a", "", func(saw int) error {
		if seen = append(seen, saw); len(seen) == 1 {
			return slow.Commit(t.Context())
		}
		return nil
	})
	if err != nil || receipt.Attempts != 2 || fmt.Sprint(seen) != "[1 2]" {
		t.Errorf("got %v after reading %v events, want success after reading 1 and then 2", err, seen)
	}
}

func TestConflictLeavesTheCallersTransactionUsable(t *testing.T) {
	t.Parallel()
	pool, s := newPostgres(t)
	tx := begin(t, pool)
	inTx := livetest.InTx(s, tx)
	livetest.Check(t, put(t, s, "first", Named{"ann"}))
	wantIs(t, put(t, inTx, "second", Named{"ann"}), eventstore.ErrTaken)
	_, err := book(t.Context(), inTx, "a", "", func(int) error { return put(t, s, "", Blocked{[]string{"a"}}) }, once)
	wantIs(t, err, eventstore.ErrConflict)
	for range 2 {
		_, err = book(t.Context(), inTx, "a", "", nil, once)
		livetest.Check(t, err)
	}
	livetest.Check(t, tx.Commit(t.Context()))
	if stale, total := staleBookings(t, s); stale != 0 || total != 2 {
		t.Errorf("got %d stale bookings of %d, want 0 of 2", stale, total)
	}
}

func TestReadIncludesEventsOfTheUnitOfWork(t *testing.T) {
	onBothStores(t, func(t *testing.T, s store) {
		livetest.Check(t, put(t, s, "", Blocked{[]string{"a"}}))
		repository := aggregate.NewRepository(s, things)
		_, err := aggregate.Transact(t.Context(), s, func(w *aggregate.Work) error {
			for i := range 3 {
				saw, _ := rooms.Read(w, "a")
				_ = repository.In(w, strconv.Itoa(i)).Decide(decided(Booked{Room: "a", Saw: saw}, Cleaned{"a"}))
			}
			return nil
		}, once)
		livetest.Check(t, err)
		if stale, total := staleBookings(t, s); stale != 0 || total != 3 {
			t.Errorf("got %d stale bookings of %d, want 0 of 3", stale, total)
		}
	})
}

func TestConflictStoresNoOutcome(t *testing.T) {
	onBothStores(t, func(t *testing.T, s store) {
		key := aggregate.WithIdempotencyKey("k", aggregate.ForRequest(nil))
		_, err := book(t.Context(), s, "a", "", func(int) error { return put(t, s, "", Blocked{[]string{"a"}}) }, once, key)
		wantIs(t, err, eventstore.ErrConflict)
		first, err := book(t.Context(), s, "a", "", nil, key)
		livetest.Check(t, err)
		second, err := book(t.Context(), s, "a", "", nil, key)
		if _, total := staleBookings(t, s); err != nil || first.Repeated || !second.Repeated || second.Token.String() != first.Token.String() || total != 1 {
			t.Errorf("got %+v, then %+v and %v, with %d bookings; want one booking and its duplicate", first, second, err, total)
		}
	})
}

// Many callers share transactions. Those on the hot room conflict, and their last retry locks the tag.
func TestConcurrentDecisions(t *testing.T) {
	onBothStores(t, func(t *testing.T, s store) {
		const callers, rounds = 24, 6
		var wg sync.WaitGroup
		for caller := range callers {
			wg.Go(func() {
				for round := range rounds {
					room, opts := "own"+strconv.Itoa(caller), []aggregate.HandleOption{once} // unrelated decisions need no retry
					if caller%3 == 0 {
						room, opts = "hot", nil
					}
					if caller%2 == 0 {
						opts = append(opts, aggregate.WithIdempotencyKey(fmt.Sprint(caller, "/", round), aggregate.ForRequest(nil)))
					}
					_, err := book(t.Context(), s, room, "everyone", nil, opts...)
					if caller == 1 {
						err = errors.Join(err, put(t, s, "", Blocked{[]string{"hot"}}))
					}
					if err != nil {
						t.Errorf("caller %d: %v", caller, err)
					}
				}
			})
		}
		wg.Wait()
		if stale, total := staleBookings(t, s); stale != 0 || total != callers*rounds {
			t.Errorf("got %d stale bookings of %d, want 0 of %d", stale, total, callers*rounds)
		}
		_, err := aggregate.Transact(t.Context(), s, func(w *aggregate.Work) error {
			if n, _ := guests.Read(w, "everyone"); n != callers*rounds {
				t.Errorf("the second tag selects %d events, want %d", n, callers*rounds)
			}
			return nil
		})
		livetest.Check(t, err)
	})
}

func TestLargeAppendTakesOneLock(t *testing.T) {
	t.Parallel()
	pool, s := newPostgres(t)
	var payloads []any
	for i := range 2000 {
		payloads = append(payloads, Blocked{[]string{"all", strconv.Itoa(i)}}, Named{strconv.Itoa(i)})
	}
	tx := begin(t, pool)
	livetest.Check(t, put(t, livetest.InTx(s, tx), "bulk", payloads...))
	if n := livetest.QueryValue[int](t, tx, `SELECT count(*) FROM pg_locks WHERE locktype = 'advisory' AND pid = pg_backend_pid()`); n > 3 {
		t.Errorf("the append holds %d advisory locks, want the store's, that of its position and the gate of callers' transactions", n)
	}
	done := make(chan error)
	go func() { done <- put(t, s, "late", Named{"7"}) }()
	livetest.Until(t, pool, "the claim waits", `SELECT EXISTS (SELECT FROM pg_stat_activity WHERE datname = current_database() AND wait_event = 'advisory')`)
	livetest.Check(t, tx.Commit(t.Context()))
	wantIs(t, <-done, eventstore.ErrTaken)
	_, err := book(t.Context(), s, "all", "", nil, once)
	livetest.Check(t, err)
	if stale, total := staleBookings(t, s); stale != 0 || total != 1 {
		t.Errorf("got %d stale bookings of %d, want 0 of 1", stale, total)
	}
}

func TestBoundaryThatIsNotReadyRefuses(t *testing.T) {
	t.Parallel()
	pool, s := newPostgres(t)
	relax := func(int) error {
		livetest.Exec(t, pool, `UPDATE daybook.tagged_types SET enforced_after = NULL WHERE type IN ('blocked', 'renamed')`)
		return nil
	}
	_, err := book(t.Context(), s, "a", "", relax) // between the read and the append
	wantIs(t, err, eventstore.ErrTagsNotReady)
	_, err = book(t.Context(), s, "a", "", func(int) error { return errors.New("decided") })
	wantIs(t, err, eventstore.ErrTagsNotReady)
	_, _, err = names.Owner(t.Context(), s, "ann")
	wantIs(t, err, eventstore.ErrTagsNotReady)

	livetest.Exec(t, pool, `DELETE FROM daybook.tagged_types`)
	wantIs(t, put(t, s, "", Named{"ann"}), eventstore.ErrTagsNotReady)
}

func TestMissingTablePartitionIsAnError(t *testing.T) {
	t.Parallel()
	pool, s := newPostgres(t, pgtest.WithMigrate(postgres.MigrateConfig{RangeSize: 100}))
	for range 3 {
		var payloads []any
		for range 50 {
			payloads = append(payloads, Blocked{[]string{"a"}})
		}
		livetest.Check(t, put(t, s, "", payloads...))
	}
	livetest.Exec(t, pool, `ALTER TABLE daybook.events DETACH PARTITION daybook.events_1`)
	_, err := book(t.Context(), s, "a", "", nil)
	wantIs(t, err, eventstore.ErrHistory)
}

// Code that knows only the old name must not decide without the renamed events.
func TestRenamedAndSplitTypes(t *testing.T) {
	t.Parallel()
	type Closed struct{ Room string }
	room := eventstore.Tagged("room", func(e Closed) string { return e.Room })
	closed := eventstore.TypeOf[Closed]("closed", room)
	for name, newer := range map[string]*eventstore.Catalog{
		"renamed": eventstore.NewCatalog(eventstore.TypeOf[Closed]("closed", room, eventstore.RenamedFrom("blocked"),
			eventstore.Upcast(1, func(e Blocked) (Closed, error) { return Closed{e.Rooms[0]}, nil }))),
		"split": eventstore.NewCatalog(closed, eventstore.Split(eventstore.TypeOf[Blocked]("blocked"), func(e Blocked) (parts []any, _ error) {
			for _, room := range e.Rooms {
				parts = append(parts, Closed{room})
			}
			return parts, nil
		}, closed)),
	} {
		t.Run(name, func(t *testing.T) {
			pool, s := newPostgres(t)
			markReady(t, pool, newer)
			livetest.Check(t, put(t, s, "", Blocked{[]string{"a", "b"}}))
			data, err := newer.Encode(Closed{"a"})
			livetest.Check(t, err)
			_, err = s.Append(t.Context(), eventstore.To(things.Stream("new"), eventstore.NoStream, data))
			livetest.Check(t, err)

			_, err = book(t.Context(), s, "a", "", nil)
			wantIs(t, err, eventstore.ErrNewerVersion)
			_, err = aggregate.Transact(t.Context(), s, func(w *aggregate.Work) error {
				if n, _ := aggregate.NewBoundary("room", count, newer).Read(w, "a"); n != 2 {
					t.Errorf("the newer code reads %d events, want 2", n)
				}
				return nil
			})
			livetest.Check(t, err)
		})
	}
}

func TestLimits(t *testing.T) {
	onBothStores(t, func(t *testing.T, s store) {
		many := make([]string, 1001)
		for i := range many {
			many[i] = strconv.Itoa(i)
		}
		livetest.Check(t, put(t, s, "", Blocked{many[1:]}))
		for _, event := range []any{Blocked{many}, Cleaned{strings.Repeat("x", 513)}, Cleaned{"a\x00"}} {
			_, err := events.Encode(event)
			wantIs(t, err, eventstore.ErrInvalid)
		}
		for _, room := range []string{"", "a\x00"} {
			_, err := book(t.Context(), s, room, "", nil)
			wantIs(t, err, eventstore.ErrInvalid)
		}
		_, err := aggregate.Transact(t.Context(), s, func(w *aggregate.Work) error {
			for i, room := range many {
				if _, err := rooms.Read(w, room); (err != nil) != (i == 1000) {
					t.Errorf("read %d: got %v", i+1, err)
				}
			}
			return nil
		})
		wantIs(t, err, aggregate.ErrMisuse)
	})
}

func TestInvalidDeclarationsPanic(t *testing.T) {
	t.Parallel()
	room := func(e Cleaned) string { return e.Room }
	catalog := func(opts ...eventstore.TypeOption) func() {
		return func() { eventstore.NewCatalog(eventstore.TypeOf[Cleaned]("cleaned", opts...)) }
	}
	for want, declare := range map[string]func(){
		`the name "Room"`:             catalog(eventstore.Tagged("Room", room)),
		"takes a boundaries.Named":    catalog(eventstore.ReleasesAll[Named](names)),
		"is nil":                      catalog(eventstore.Tagged[Cleaned, string]("room", nil)),
		"both a tag and a unique key": catalog(eventstore.Tagged("name", room), eventstore.Claims(names, room)),
		"different tags":              func() { eventstore.Join(events, eventstore.NewCatalog(eventstore.TypeOf[Cleaned]("cleaned"))) },
		"no event in the catalog":     func() { aggregate.NewBoundary("name", count, events) },
		`no event type "blocked"`:     func() { aggregate.NewBoundary("guest", count, events, blocked) },
		"is not a boundaries.Booked":  func() { aggregate.NewBoundary("room", func(int, Booked) int { return 0 }, events) },
	} {
		func() {
			defer func() {
				if got := fmt.Sprint(recover()); !strings.Contains(got, want) {
					t.Errorf("got the panic %s, want %q", got, want)
				}
			}()
			declare()
		}()
	}
}
