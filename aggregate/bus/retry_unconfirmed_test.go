package bus_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/memory"
	"github.com/daybook-go/daybook/internal/command/ability"
	"github.com/daybook-go/daybook/internal/command/buses"
)

// crashingStore goes down during its first commit, which it stores. All later uses of a key fail.
type crashingStore struct {
	ability.Fake
	*memory.Store
	down bool
}

func (s *crashingStore) AppendOnce(ctx context.Context, c eventstore.Claim, o eventstore.Outcome, writes ...eventstore.Write) (eventstore.Outcome, error) {
	if s.down {
		return eventstore.Outcome{}, eventstore.ErrUnavailable
	}
	s.down = true
	if _, err := s.Store.AppendOnce(ctx, c, o, writes...); err != nil {
		return eventstore.Outcome{}, err
	}
	return eventstore.Outcome{}, eventstore.ErrUnconfirmed
}

func (s *crashingStore) FirstOutcome(ctx context.Context, c eventstore.Claim) (eventstore.Outcome, bool, error) {
	if s.down {
		return eventstore.Outcome{}, false, eventstore.ErrUnavailable
	}
	return s.Store.FirstOutcome(ctx, c)
}

var retryAtOnce = aggregate.Retry{Sleep: func(ctx context.Context, _ time.Duration) error { return ctx.Err() }}

func TestOutageAfterAStoredCommandIsUnconfirmed(t *testing.T) {
	s := &crashingStore{Store: memory.New(memory.Config{})}
	b := buses.New(buses.Config{}, bus.Retry(retryAtOnce), bus.Idempotent(s))
	tills := aggregate.NewRepository(s, tillType, aggregate.WithRetry(retryAtOnce))
	bus.Handle(b, payInType, func(ctx context.Context, c payIn) (bus.Reply, error) {
		_, err := tills.Handle(ctx, c.Till, c.Decide)
		return bus.Reply{}, err
	})
	_, err := b.Send(t.Context(), payIn{"a", 1})
	if n := len(events(t, s.Store, "a")); n != 1 {
		t.Fatalf("got %d events, want 1", n)
	}
	wantError(t, err, eventstore.ErrUnconfirmed)
	wantError(t, err, eventstore.ErrUnavailable)
}

// In each case the first run is unconfirmed, and the later ones do not learn what is stored under the key.
func TestRetryKeepsACommandUnconfirmed(t *testing.T) {
	for name, tc := range map[string]struct {
		reply   bus.Reply
		err     error
		cancels bool
		matches bool // the result also matches err
	}{
		"an outage":                   {err: eventstore.ErrUnavailable, matches: true},
		"a timeout":                   {err: context.DeadlineExceeded, matches: true},
		"a conflict":                  {err: eventstore.ErrConflict},
		"a conflict, then the cancel": {err: eventstore.ErrConflict, cancels: true},
		"a failure":                   {err: errEmpty},
		"a refusal that is not kept":  {err: errEmpty, reply: bus.Reply{Refused: true, Code: "empty"}},
		"another version":             {err: &aggregate.VersionError{}},
		"another command's expiry":    {err: &bus.ExpiredError{}},
		"another command's key":       {err: &eventstore.ReusedKeyError{Key: "other"}},
	} {
		t.Run(name, func(t *testing.T) {
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			f := newFixture(t, buses.Config{}, retryThenIdempotent)
			f.handle = func(context.Context, anything) (bus.Reply, error) {
				if f.calls.Load() == 1 {
					return bus.Reply{}, eventstore.ErrUnconfirmed
				}
				if tc.cancels {
					cancel()
				}
				return tc.reply, tc.err
			}
			reply, err := f.Send(ctx, anything{})
			wantError(t, err, eventstore.ErrUnconfirmed)
			if errors.Is(err, tc.err) != tc.matches || errors.Is(err, context.Canceled) != tc.cancels {
				t.Errorf("got %v, want it to match %q: %v, and the cancellation: %v", err, tc.err, tc.matches, tc.cancels)
			}
			if state := bus.StateOf(reply, err); state != bus.OperationFailed || reply.Code != "" {
				t.Errorf("got state %q and code %q, want a failure without a code", state, reply.Code)
			}
		})
	}
}

func TestRetryReturnsTheOutcomeOfAnUnconfirmedCommand(t *testing.T) {
	for name, tc := range map[string]struct {
		command func(till) ([]event, error)
		late    bool // the deadline passes during the first run
		reused  bool // another request has used the key
		want    error
	}{
		"a success":    {command: payIn{Cents: 1}.Decide},
		"a refusal":    {command: payOut{Cents: 9}.Decide, want: errEmpty},
		"an expiry":    {command: payIn{Cents: 1}.Decide, late: true, want: bus.ErrExpired},
		"a reused key": {command: payIn{Cents: 1}.Decide, reused: true, want: eventstore.ErrReusedKey},
	} {
		t.Run(name, func(t *testing.T) {
			clock := newClock(noon)
			f := newFixture(t, buses.Config{Clock: clock.time}, retryThenIdempotent)
			if tc.reused {
				_, err := f.Send(t.Context(), payIn{"other", 1}, bus.WithKey("k"))
				wantError(t, err, nil)
			}
			f.handle = func(ctx context.Context, _ anything) (bus.Reply, error) {
				if f.calls.Load() > 1 {
					_, err := f.tills.Handle(ctx, "a", tc.command)
					return bus.Reply{}, err
				}
				if tc.late {
					clock.advance(2 * time.Hour)
				}
				return bus.Reply{}, eventstore.ErrUnconfirmed
			}
			_, err := f.Send(t.Context(), anything{}, bus.WithKey("k"), bus.WithDeadline(noon.Add(time.Hour)))
			if !errors.Is(err, tc.want) || errors.Is(err, eventstore.ErrUnconfirmed) {
				t.Errorf("got %v, want only %v", err, tc.want)
			}
		})
	}
}

func retryThenIdempotent(s *store) []bus.Middleware {
	return []bus.Middleware{bus.Retry(retryAtOnce), bus.Idempotent(s)}
}
