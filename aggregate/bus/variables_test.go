package bus_test

import (
	"context"
	"testing"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/internal/command/buses"
)

func TestDuplicateGetsTheVariableThatItsDecisionSets(t *testing.T) {
	t.Parallel()
	for name, write := range map[string]func(context.Context, *fixture, func(till) ([]event, error)) error{
		"Handle": func(ctx context.Context, f *fixture, decide func(till) ([]event, error)) error {
			_, err := f.tills.Handle(ctx, "1", decide)
			return err
		},
		"Transact": func(ctx context.Context, f *fixture, decide func(till) ([]event, error)) error {
			_, err := aggregate.Transact(ctx, f.store, func(w *aggregate.Work) error { return f.tills.In(w, "1").Decide(decide) })
			return err
		},
	} {
		f := newFixture(t, buses.Config{}, idempotent)
		f.handle = func(ctx context.Context, _ anything) (bus.Reply, error) {
			var invoice int64
			err := write(ctx, f, func(s till) ([]event, error) {
				invoice = s.Cents + 1
				return []event{paidIn{1}}, nil
			})
			return bus.Reply{Result: invoice}, err
		}
		for i, key := range []string{"1", "1", "2", "3", "2", "1"} {
			if reply, err := f.Send(t.Context(), anything{}, bus.WithKey(key)); err != nil || reply.Result != int64(key[0]-'0') {
				t.Errorf("%s, call %d: got %v, %v; want invoice %s", name, i, reply.Result, err, key)
			}
		}
		if n := len(events(t, f.store, "1")); n != 3 {
			t.Errorf("%s: got %d events, want 3", name, n)
		}
	}
}
