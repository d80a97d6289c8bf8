package consumer

import (
	"context"
	"slices"
	"strings"
	"testing"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/store/pagesize"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// sizeChecker is an [Applier] that fails the test if a batch has more than two events. It truncates each payload to one
// byte.
type sizeChecker struct{ *world }

func (c sizeChecker) Plan(ctx context.Context, events []eventstore.RecordedEvent) (Plan, error) {
	if len(events) > 2 {
		c.t.Errorf("got a batch of %d events of half a page each, want at most 2", len(events))
	}
	events = slices.Clone(events)
	for i := range events {
		events[i].Data = events[i].Data[:1]
	}
	return c.world.Plan(ctx, events)
}

// namedSource is a source whose queued messages the consumer must store.
type namedSource struct{ Source }

func (namedSource) Carries() string { return "topic test" }

func TestBatchesAndRedrivesAreLimitedByBytes(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	for name, wrap := range map[string]func(Source) Source{
		"by key":       func(s Source) Source { return s },
		"page by page": func(s Source) Source { return struct{ Source }{s} },
		"stored":       func(s Source) Source { return namedSource{s} },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := newWorld(t)
			bad := newValueSet("a")
			w.failOn(bad)
			want := []string{"a", "b", "c", "d"}
			var last eventstore.Position
			for _, v := range want {
				last = w.append("k", strings.Repeat(v, pagesize.Bytes/2))
			}
			w.run(New(Spec{Ref: testRef, Applier: sizeChecker{w}}, wrap(w.store.Log()), Config{Classify: permanent}))
			w.waitForCheckpoint(last)
			bad.remove("a")
			w.startRedrive(0, 0, 1, "true")
			w.waitForKeyState("k", "")
			if got := w.appliedValues(); !slices.Equal(got, want) {
				t.Errorf("got applied values %q, want %q", got, want)
			}
		})
	}
}
