package bus_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/memory"
	"github.com/daybook-go/daybook/internal/command/buses"
)

func TestUncheckedExpectedVersionStopsTheWrite(t *testing.T) {
	for name, c := range map[string]struct {
		target   string
		compares bool
		want     error
	}{
		"addressed member": {"1", false, nil},
		"own comparison":   {"other", true, nil},
		"unchecked":        {"other", false, aggregate.ErrMisuse},
	} {
		f := newFixture(t, buses.Config{}, idempotent)
		f.handle = func(ctx context.Context, _ anything) (bus.Reply, error) {
			_, err := aggregate.Transact(ctx, f.store, func(w *aggregate.Work) error {
				till := f.tills.In(w, "1")
				if c.compares {
					if _, err := till.Version(); err != nil {
						return err
					}
				}
				return till.Decide(payIn{Cents: 1}.Decide)
			})
			return bus.Reply{}, err
		}
		for _, version := range []eventstore.ExpectedVersion{eventstore.NoStream, eventstore.NoStream, eventstore.Exactly(1)} {
			if _, err := f.Send(t.Context(), anything{}, bus.To(c.target), bus.WithKey(fmt.Sprint(version)), bus.IfVersion(version)); !errors.Is(err, c.want) {
				t.Errorf("%s: got %v, want %v", name, err, c.want)
			}
		}
	}
}

func TestIgnoredKeyIsLogged(t *testing.T) {
	for name, c := range map[string]struct {
		middleware func(*memory.Store) []bus.Middleware
		options    []bus.SendOption
		warnings   int
	}{
		"enforced": {idempotent, []bus.SendOption{bus.WithKey("k")}, 0},
		"no key":   {noMiddleware, nil, 0},
		"ignored":  {noMiddleware, []bus.SendOption{bus.WithKey("k")}, 1},
	} {
		var log strings.Builder
		f := newFixture(t, buses.Config{Logger: slog.New(slog.NewTextHandler(&log, nil))}, c.middleware)
		for range 2 {
			if _, err := f.Send(t.Context(), payIn{"1", 1}, c.options...); err != nil {
				t.Fatal(err)
			}
		}
		if got := strings.Count(log.String(), "bus.Idempotent"); got != c.warnings {
			t.Errorf("%s: got the log %q, want %d warnings", name, log.String(), c.warnings)
		}
	}
}
