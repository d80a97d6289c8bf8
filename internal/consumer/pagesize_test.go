package consumer

import (
	"context"
	"slices"
	"strings"
	"testing"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/pg/pagesize"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// sizeChecker fails the test if a batch has more than two events, and passes on the first byte of each.
type sizeChecker struct{ *world }

func (c sizeChecker) Plan(ctx context.Context, events []eventstore.RecordedEvent) (Plan, error) {
	if len(events) > 2 {
		c.t.Errorf("a batch has %d events of half a page each", len(events))
	}
	events = slices.Clone(events)
	for i := range events {
		events[i].Data = events[i].Data[:1]
	}
	return c.world.Plan(ctx, events)
}

// carried is a source whose blocked messages the consumer must store.
type carried struct{ Source }

func (carried) Carries() string { return "topic test" }

func TestBatchesAndRedrivesAreLimitedByBytes(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	for name, wrap := range map[string]func(Source) Source{
		"by key":       func(s Source) Source { return s },
		"page by page": func(s Source) Source { return struct{ Source }{s} },
		"stored":       func(s Source) Source { return carried{s} },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := newWorld(t)
			bad := turned("a")
			w.failing(bad)
			want := []string{"a", "b", "c", "d"}
			var last eventstore.Position
			for _, v := range want {
				last = w.append("k", strings.Repeat(v, pagesize.Bytes/2))
			}
			w.run(New(Spec{Ref: testRef, Applier: sizeChecker{w}}, wrap(w.store.Log()), Config{Classify: permanent}))
			w.reaches(last)
			bad.off("a")
			w.plan(0, 0, 1, "true")
			w.becomes("k", "")
			if got := w.seen(); !slices.Equal(got, want) {
				t.Errorf("applied %q, want %q", got, want)
			}
		})
	}
}
