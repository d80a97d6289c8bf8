package bus_test

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/memory"
	"github.com/daybook-go/daybook/internal/command/ability"
	"github.com/daybook-go/daybook/internal/command/buses"
)

var errStale = errors.New("the quote has expired")

// quoted is valid for a limited time.
type quoted struct {
	Cents int64
	Until time.Time
}

func (c quoted) Validate() error {
	if time.Now().After(c.Until) {
		return errStale
	}
	return nil
}

func (c quoted) Decide(s till) ([]event, error) { return payOut{Cents: c.Cents}.Decide(s) }

// lookupStore counts the lookups of keys, and can fail them.
type lookupStore struct {
	ability.Fake
	*memory.Store
	lookups atomic.Int32
	err     error
}

func (s *lookupStore) FirstOutcome(ctx context.Context, claim eventstore.Claim) (eventstore.Outcome, bool, error) {
	s.lookups.Add(1)
	if s.err != nil {
		return eventstore.Outcome{}, false, s.err
	}
	return s.Store.FirstOutcome(ctx, claim)
}

// quoting returns a bus whose till "1" has 100 cents. between follows Validate.
func quoting(t *testing.T, between ...bus.Middleware) (*fixture, *lookupStore) {
	keys := new(lookupStore)
	f := newFixture(t, buses.Config{}, func(store *memory.Store) []bus.Middleware {
		keys.Store = store
		return append(append([]bus.Middleware{bus.Validate()}, between...), bus.Idempotent(keys))
	})
	if _, err := f.Send(t.Context(), payIn{"1", 100}); err != nil {
		t.Fatal(err)
	}
	return f, keys
}

func TestDuplicateThatHasBecomeInvalid(t *testing.T) {
	quotedType := bus.TypeOf[quoted]("till.quoted")
	for name, register := range map[string]func(*fixture){
		"decision": func(f *fixture) { bus.HandleAddressed(f.Bus, quotedType, f.tills, quoted.Decide) },
		"Handle": func(f *fixture) {
			bus.Handle(f.Bus, quotedType, func(ctx context.Context, c quoted) (bus.Reply, error) {
				f.calls.Add(1)
				result, err := f.tills.Handle(ctx, "1", c.Decide)
				return bus.Reply{Version: result.Version}, err
			})
		},
		"Transact": func(f *fixture) {
			bus.Handle(f.Bus, quotedType, func(ctx context.Context, c quoted) (bus.Reply, error) {
				f.calls.Add(1)
				receipt, err := aggregate.Transact(ctx, f.store, func(w *aggregate.Work) error { return f.tills.In(w, "1").Decide(c.Decide) })
				return bus.Reply{Version: receipt.Versions[tillType.Stream("1")]}, err
			})
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f, keys := quoting(t)
				register(f)
				until := time.Now().Add(time.Minute)
				send := func(scope, key, to string, cents int64) (bus.Reply, error) {
					return f.Send(t.Context(), quoted{cents, until}, bus.InScope(scope), bus.WithKey(key), bus.To(to))
				}
				if _, err := send("ada", "paid", "1", 10); err != nil {
					t.Fatal(err)
				}
				_, err := send("ada", "refused", "1", 1000)
				wantError(t, err, errEmpty)
				time.Sleep(time.Hour) // on the fake clock
				_, err = send("ada", "", "1", 10)
				wantError(t, err, errStale)
				if n := keys.lookups.Load(); n != 0 {
					t.Errorf("got %d lookups for valid commands and one without a key, want none", n)
				}

				if reply, err := send("ada", "paid", "1", 10); err != nil || !reply.Repeated || reply.Version != 2 {
					t.Errorf("got %+v, %v; want the first success", reply, err)
				}
				_, err = send("ada", "refused", "1", 1000)
				wantError(t, err, aggregate.ErrRefused)

				calls := f.calls.Load()
				for _, other := range []struct {
					scope, key, to string
					cents          int64
				}{{"bob", "paid", "1", 10}, {"ada", "new", "1", 10}, {"ada", "paid", "2", 10}, {"ada", "paid", "1", 11}, {"ada", "\x00", "1", 10}} {
					_, err := send(other.scope, other.key, other.to, other.cents)
					wantError(t, err, errStale)
				}
				if n := len(events(t, f.store, "1")); n != 2 || f.calls.Load() != calls {
					t.Errorf("got %d events and %d calls for invalid commands, want 2 and none", n, f.calls.Load()-calls)
				}

				keys.err = eventstore.ErrUnavailable
				if _, err := send("ada", "paid", "1", 10); !errors.Is(err, keys.err) || errors.Is(err, bus.ErrInvalidCommand) {
					t.Errorf("got %v, want only the error of the lookup", err)
				}
				keys.err = nil
				until = time.Now().Add(time.Minute)
				if reply, err := send("ada", "new", "1", 10); err != nil || reply.Repeated {
					t.Errorf("got %+v, %v; want that the invalid command has left its key unused", reply, err)
				}
			})
		})
	}
}

func TestInvalidCommandDoesNotRunInAnotherScope(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		scope := ""
		f, _ := quoting(t, func(next bus.Handler) bus.Handler {
			return func(ctx context.Context, c *bus.Command) (bus.Reply, error) {
				c.Scope = scope
				return next(ctx, c)
			}
		})
		bus.HandleAddressed(f.Bus, bus.TypeOf[quoted]("till.quoted"), f.tills, quoted.Decide)
		command := quoted{10, time.Now().Add(time.Minute)}
		if _, err := f.Send(t.Context(), command, bus.To("1"), bus.WithKey("k")); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Hour) // on the fake clock
		scope = "bob"
		_, err := f.Send(t.Context(), command, bus.To("1"), bus.WithKey("k"))
		wantError(t, err, errStale)
	})
}

func TestHandlerRefusesTheDuplicateOfASuccess(t *testing.T) {
	f, _ := quoting(t)
	first, err := f.Send(t.Context(), anything{}, bus.WithKey("k"))
	if err != nil {
		t.Fatal(err)
	}
	f.handle = func(context.Context, anything) (bus.Reply, error) { return bus.Reply{}, bus.Refuse("stale", errStale) }
	again, err := f.Send(t.Context(), anything{}, bus.WithKey("k"))
	if err != nil || !again.Repeated || again.Refused || again.Version != first.Version || again.Token.String() != first.Token.String() {
		t.Errorf("got %+v, %v; want the success %+v", again, err, first)
	}
	_, err = f.Send(t.Context(), anything{"other"}, bus.WithKey("k"))
	wantError(t, err, errStale)
	_, err = f.Send(t.Context(), anything{}, bus.WithKey("k"), bus.InScope("bob"))
	wantError(t, err, errStale)
}

// repeatInvalid sends a quote to handle under one key: first while it is valid, and then after it has expired.
func repeatInvalid(t *testing.T, f *fixture, handle func(ctx context.Context, c quoted, again bool) error) (bus.Reply, error) {
	again := false
	bus.Handle(f.Bus, bus.TypeOf[quoted]("till.quoted"), func(ctx context.Context, c quoted) (bus.Reply, error) {
		return bus.Reply{}, handle(ctx, c, again)
	})
	command := quoted{10, time.Now().Add(time.Minute)}
	if reply, err := f.Send(t.Context(), command, bus.WithKey("k")); err != nil && !reply.Stored {
		t.Fatal(err)
	}
	time.Sleep(time.Hour) // on the fake clock
	again = true
	return f.Send(t.Context(), command, bus.WithKey("k"))
}

func TestInvalidDuplicateOfAHandlersRefusalReachesNoHandler(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, _ := quoting(t)
		type declaring struct{}
		bus.HandleAddressed(f.Bus, bus.TypeOf[declaring]("till.declaring"), f.tills,
			func(declaring, till) ([]event, error) { return nil, nil }, aggregate.Refuses("empty", errEmpty))
		reply, err := repeatInvalid(t, f, func(_ context.Context, _ quoted, again bool) error {
			if again {
				t.Error("the handler has run, and could have passed the rule that stopped it at first")
			}
			return errEmpty
		})
		wantError(t, err, errEmpty)
		if !reply.Refused || !reply.Repeated || !reply.Stored || reply.Code != "empty" || strings.Count(err.Error(), errEmpty.Error()) != 1 {
			t.Errorf("got %+v, %v; want the stored refusal", reply, err)
		}
	})
}

func TestInvalidDuplicateDoesNotSucceedWithoutItsKey(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, _ := quoting(t)
		_, err := repeatInvalid(t, f, func(ctx context.Context, _ quoted, again bool) (err error) {
			if !again {
				_, err = f.tills.Handle(ctx, "1", quoted{Cents: 1000}.Decide)
			}
			return err
		})
		wantError(t, err, bus.ErrKeyUnused)
	})
}

func TestInvalidDuplicateHasNoEffectOnceItsKeyIsCleaned(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, _ := quoting(t)
		tills, decisions := f.tills, 0
		_, err := repeatInvalid(t, f, func(ctx context.Context, _ quoted, again bool) error {
			if again { // the memory store never cleans, so a store without the key takes its place
				tills = aggregate.NewRepository(memory.New(memory.Config{}), tillType)
			}
			_, err := tills.Handle(ctx, "1", func(till) ([]event, error) { decisions++; return nil, nil })
			return err
		})
		wantError(t, err, errStale)
		if decisions != 1 {
			t.Errorf("got %d decisions, want only that of the valid command", decisions)
		}
	})
}
