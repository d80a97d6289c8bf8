package bus_test

import (
	"context"
	"log/slog"
	"testing"
	"time"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/memory"
	"github.com/daybook-go/daybook/internal/command/ability"
	"github.com/daybook-go/daybook/internal/command/buses"
)

// lossyStore counts the uses of idempotency keys, and reports its first appends as unconfirmed.
type lossyStore struct {
	ability.Fake
	*memory.Store
	keyCalls    int
	unconfirmed int
	// during runs in place of an unconfirmed append. By default, the append is stored.
	during func()
}

func (s *lossyStore) Append(ctx context.Context, writes ...eventstore.Write) (eventstore.AppendResult, error) {
	if s.unconfirmed == 0 {
		return s.Store.Append(ctx, writes...)
	}
	if s.unconfirmed--; s.during != nil {
		s.during()
	} else if _, err := s.Store.Append(ctx, writes...); err != nil {
		return eventstore.AppendResult{}, err
	}
	return eventstore.AppendResult{}, eventstore.ErrUnconfirmed
}

func (s *lossyStore) AppendOnce(ctx context.Context, c eventstore.Claim, o eventstore.Outcome, writes ...eventstore.Write) (eventstore.Outcome, error) {
	s.keyCalls++
	return s.Store.AppendOnce(ctx, c, o, writes...)
}

func (s *lossyStore) FirstOutcome(ctx context.Context, c eventstore.Claim) (eventstore.Outcome, bool, error) {
	s.keyCalls++
	return s.Store.FirstOutcome(ctx, c)
}

// newLossyBus returns a bus with the middleware of an App, after outer.
func newLossyBus(outer ...bus.Middleware) (*bus.Bus, *lossyStore) {
	s := &lossyStore{Store: memory.New(memory.Config{})}
	retry := aggregate.Retry{Sleep: func(context.Context, time.Duration) error { return nil }}
	b := buses.New(buses.Config{}, append(outer, bus.Validate(), bus.Retry(retry), bus.Idempotent(s))...)
	tills := aggregate.NewRepository(s, tillType, aggregate.WithRetry(retry))
	bus.HandleAggregate(b, payInType, tills, func(c payIn) string { return c.Till }, payIn.Decide)
	bus.HandleAggregate(b, payOutType, tills, func(c payOut) string { return c.Till }, payOut.Decide, aggregate.Refuses("empty", errEmpty))
	bus.Handle(b, anythingType, func(ctx context.Context, _ anything) (bus.Reply, error) {
		c, _ := bus.CommandFrom(ctx)
		_, err := tills.Handle(ctx, "a", payIn{Cents: 1}.Decide)
		return bus.Reply{Result: c.Key}, err
	})
	return b, s
}

func TestGeneratedKeyStoresNoSuccess(t *testing.T) {
	b, s := newLossyBus(bus.Log(slog.New(slog.DiscardHandler)), bus.Authorize(func(context.Context, *bus.Command) error { return nil }))
	reply, err := b.Send(t.Context(), payIn{"a", 1})
	if err != nil || reply.Version != 1 || reply.Token.IsZero() || s.keyCalls != 0 {
		t.Fatalf("got %+v, %v and %d uses of the key; want version 1, a token and no use", reply, err, s.keyCalls)
	}
	reply, err = b.Send(t.Context(), payOut{"a", 2})
	wantError(t, err, errEmpty)
	if !reply.Stored || reply.Code != "empty" || s.keyCalls != 1 {
		t.Errorf("got %+v and %d uses of the key, want a stored refusal with its code", reply, s.keyCalls)
	}
}

func TestUnconfirmedCommandWithGeneratedKeyTakesEffectOnce(t *testing.T) {
	const sends = 4 * 6 // four runs of the handler, each with five resends
	for name, tc := range map[string]struct {
		unconfirmed int
		lost        bool // the unconfirmed appends are not stored
		rival       bool // another writer appends meanwhile
		events      int
		err         error
	}{
		"stored":                   {unconfirmed: 1, events: 1},
		"confirmed at last":        {unconfirmed: sends - 1, events: 1},
		"never confirmed":          {unconfirmed: sends, events: 1, err: eventstore.ErrUnconfirmed},
		"stored at last":           {unconfirmed: sends - 1, lost: true, events: 1},
		"never stored":             {unconfirmed: sends, lost: true, err: eventstore.ErrUnconfirmed},
		"decided after a conflict": {unconfirmed: 1, lost: true, rival: true, events: 2},
	} {
		t.Run(name, func(t *testing.T) {
			b, s := newLossyBus()
			if s.unconfirmed = tc.unconfirmed; tc.lost {
				s.during = func() {
					if tc.rival {
						_, err := aggregate.NewRepository(s.Store, tillType).Handle(t.Context(), "a", payIn{Cents: 5}.Decide)
						wantError(t, err, nil)
					}
				}
			}
			reply, err := b.Send(t.Context(), payIn{"a", 1})
			wantError(t, err, tc.err)
			if n := len(events(t, s.Store, "a")); n != tc.events || err == nil && int(reply.Version) != n {
				t.Errorf("got %d events and version %d, want %d", n, reply.Version, tc.events)
			}
		})
	}
}

// Each case sends one command twice, under a key that it chose or has learned.
func TestKnownKeyStoresSuccess(t *testing.T) {
	var seen bus.Command
	record := func(next bus.Handler) bus.Handler {
		return func(ctx context.Context, c *bus.Command) (bus.Reply, error) { seen = *c; return next(ctx, c) }
	}
	twice := func(next bus.Handler) bus.Handler {
		return func(ctx context.Context, c *bus.Command) (bus.Reply, error) {
			if reply, err := next(ctx, c); err != nil {
				return reply, err
			}
			return next(ctx, c)
		}
	}
	setKey := bus.Authorize(func(_ context.Context, c *bus.Command) error { c.Key = "k"; return nil })
	must := func(reply bus.Reply, err error) bus.Reply { wantError(t, err, nil); return reply }
	ctx, pay := t.Context(), payIn{"a", 1}
	for name, tc := range map[string]struct {
		outer []bus.Middleware
		send  func(*bus.Bus) bus.Reply
	}{
		"ID": {nil, func(b *bus.Bus) bus.Reply {
			must(b.Send(ctx, pay, bus.WithID(id(1))))
			return must(b.Send(ctx, pay, bus.WithID(id(1))))
		}},
		"prepared command": {nil, func(b *bus.Bus) bus.Reply {
			c, err := b.Prepare(ctx, pay)
			wantError(t, err, nil)
			must(b.Dispatch(ctx, c))
			return must(b.Dispatch(ctx, c))
		}},
		"handler returns the key": {nil, func(b *bus.Bus) bus.Reply {
			return must(b.Send(ctx, anything{}, bus.WithKey(must(b.Send(ctx, anything{})).Result.(string))))
		}},
		"middleware copies the command": {[]bus.Middleware{record}, func(b *bus.Bus) bus.Reply {
			must(b.Send(ctx, pay))
			return must(b.Dispatch(ctx, seen))
		}},
		"middleware calls next twice": {[]bus.Middleware{twice}, func(b *bus.Bus) bus.Reply { return must(b.Send(ctx, pay)) }},
		"middleware sets the key": {[]bus.Middleware{setKey}, func(b *bus.Bus) bus.Reply {
			must(b.Send(ctx, pay))
			return must(b.Send(ctx, pay))
		}},
	} {
		b, s := newLossyBus(tc.outer...)
		if reply, n := tc.send(b), len(events(t, s.Store, "a")); !reply.Repeated || n != 1 {
			t.Errorf("%s: got Repeated %v and %d events, want true and 1", name, reply.Repeated, n)
		}
	}
}
