package bus_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/keydetail"
	"github.com/daybook-go/daybook/internal/command/buses"
)

func TestRetriedWriteWithOtherValuesFails(t *testing.T) {
	t.Parallel()
	type open struct{ Cents int64 }
	for name, write := range map[string]func(ctx context.Context, f *fixture, cents int64) error{
		"Handle": func(ctx context.Context, f *fixture, cents int64) error {
			_, err := f.tills.Handle(ctx, "a", payIn{Cents: cents}.Decide)
			return err
		},
		"Transact": func(ctx context.Context, f *fixture, cents int64) error {
			_, err := aggregate.Transact(ctx, f.store, func(w *aggregate.Work) error { return f.tills.In(w, "a").Decide(payIn{Cents: cents}.Decide) })
			return err
		},
		"Send": func(ctx context.Context, f *fixture, cents int64) error {
			_, err := f.Send(ctx, payIn{"a", cents})
			return err
		},
		"Send with a new ID": func(ctx context.Context, f *fixture, cents int64) error {
			_, err := f.Send(ctx, open{cents})
			return err
		},
		"Send to a handler": func(ctx context.Context, f *fixture, _ int64) error {
			_, err := f.Send(ctx, anything{uuid.NewString()})
			return err
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { // the second write waits for concurrent ones
				f := newFixture(t, buses.Config{}, idempotent)
				bus.HandleAddressed(f.Bus, bus.TypeOf[open]("till.open"), f.tills, func(c open, _ till) ([]event, error) { return []event{paidIn(c)}, nil }, aggregate.NewID())
				wantError(t, write(attemptContext(t.Context()), f, 1), nil)
				wantError(t, write(attemptContext(t.Context()), f, 2), keydetail.ErrVaried)
				stored := 0
				for _, err := range f.store.ReadAll(t.Context(), eventstore.Position{}, eventstore.Filter{}) {
					wantError(t, err, nil)
					stored++
				}
				if stored != 1 {
					t.Errorf("got %d events, want 1", stored)
				}
			})
		})
	}
}

func TestRetriedWriteThatCannotPayTwiceIsAllowed(t *testing.T) {
	t.Parallel()
	f := newFixture(t, buses.Config{}, idempotent)
	type fill struct{ Cents int64 }
	once := func(c fill, s till) ([]event, error) {
		if s.Cents > 0 {
			return nil, nil
		}
		return []event{paidIn(c)}, nil
	}
	bus.HandleAddressed(f.Bus, bus.TypeOf[fill]("till.fill"), f.tills, once)
	for _, cents := range []int64{5, 6} {
		ctx := attemptContext(t.Context())
		_, handled := f.tills.Handle(ctx, "handled", func(s till) ([]event, error) { return once(fill{cents}, s) })
		_, sent := f.Send(ctx, fill{cents}, bus.To("sent"))
		wantError(t, errors.Join(handled, sent), nil)
	}
	// The retry skips the first write, and makes one of another type.
	_, err := f.tills.Handle(attemptContext(t.Context()), "sent", payIn{Cents: 1}.Decide)
	wantError(t, err, nil)
	_, err = f.tills.Handle(attemptContext(t.Context()), "sent", payOut{Cents: 1}.Decide)
	wantError(t, err, nil)
	if handled, sent := len(events(t, f.store, "handled")), len(events(t, f.store, "sent")); handled != 1 || sent != 3 {
		t.Errorf("got %d and %d events, want 1 and 3", handled, sent)
	}
}
