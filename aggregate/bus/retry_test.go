package bus_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/command/buses"
)

func TestRetry(t *testing.T) {
	busy := errors.Join(errors.New("deadlock"), eventstore.ErrBusy)
	for _, tc := range []struct {
		name    string
		err     error
		keyed   bool
		retries int
		runs    int32
	}{
		{"a conflict", &eventstore.ConflictError{}, false, 0, 4},
		{"busy", busy, false, 2, 3},
		{"retries disabled", busy, false, -1, 1},
		{"unconfirmed without a key", eventstore.ErrUnconfirmed, false, 0, 1},
		{"unconfirmed with a key", eventstore.ErrUnconfirmed, true, 0, 4},
		{"a domain error", errStranger, true, 0, 1},
	} {
		t.Run(tc.name, func(t *testing.T) {
			var delays []time.Duration
			retry := bus.Retry(aggregate.Retry{Retries: tc.retries, Base: 4, Cap: 10, Sleep: func(ctx context.Context, d time.Duration) error {
				delays = append(delays, d)
				return ctx.Err()
			}})
			f := newFixture(t, buses.Config{}, func(s *store) []bus.Middleware {
				if tc.keyed {
					return []bus.Middleware{retry, bus.Idempotent(s)}
				}
				return []bus.Middleware{retry}
			})
			f.handle = func(context.Context, anything) (bus.Reply, error) { return bus.Reply{}, tc.err }
			if _, err := f.Send(t.Context(), anything{}); err != tc.err {
				t.Fatalf("got %v, want the handler's error", err)
			}
			if n := f.calls.Load(); n != tc.runs || len(delays) != int(tc.runs)-1 {
				t.Fatalf("got %d runs and %d delays, want %d runs with a delay between each two", n, len(delays), tc.runs)
			}
			for i, delay := range delays {
				if longest := []time.Duration{4, 8, 10}[i]; delay < 0 || delay > longest {
					t.Fatalf("delay %d: got %d, want at most %d", i, delay, longest)
				}
			}
		})
	}
}

func TestRetryEndsInSuccess(t *testing.T) {
	f := newFixture(t, buses.Config{}, allMiddleware)
	f.handle = func(ctx context.Context, _ anything) (bus.Reply, error) {
		if f.calls.Load() < 3 {
			return bus.Reply{}, eventstore.ErrBusy
		}
		result, err := f.tills.Handle(ctx, "any", payIn{Cents: 1}.Decide)
		return bus.Reply{Version: result.Version}, err
	}
	if reply, err := f.Send(t.Context(), anything{}); err != nil || reply.Version != 1 || f.calls.Load() != 3 {
		t.Fatalf("got %+v, %v after %d runs; want version 1 after 3", reply, err, f.calls.Load())
	}
}

// A refusal is not retried, even if its error matches ErrConflict.
func TestRetrySkipsRefusals(t *testing.T) {
	f := newFixture(t, buses.Config{}, func(*store) []bus.Middleware { return []bus.Middleware{bus.Retry(aggregate.Retry{})} })
	f.handle = func(context.Context, anything) (bus.Reply, error) {
		return bus.Reply{Refused: true}, eventstore.ErrConflict
	}
	if _, err := f.Send(t.Context(), anything{}); err != eventstore.ErrConflict || f.calls.Load() != 1 {
		t.Fatalf("got %v after %d runs, want ErrConflict after 1", err, f.calls.Load())
	}
}

func TestRetryEndsWithTheContext(t *testing.T) {
	f := newFixture(t, buses.Config{}, func(*store) []bus.Middleware {
		return []bus.Middleware{bus.Retry(aggregate.Retry{Base: time.Hour, Cap: time.Hour})}
	})
	ctx, cancel := context.WithCancel(t.Context())
	f.handle = func(context.Context, anything) (bus.Reply, error) {
		cancel()
		return bus.Reply{}, eventstore.ErrBusy
	}
	_, err := f.Send(ctx, anything{})
	wantError(t, err, context.Canceled)
	wantError(t, err, eventstore.ErrBusy)
}
