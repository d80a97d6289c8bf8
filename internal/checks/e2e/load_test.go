package e2e_test

import (
	"context"
	"iter"
	"testing"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/ctxvalue/prefetch"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
)

// actorRecorder is a store wrapper that looks at metadata.
type actorRecorder struct {
	daybook.Store
	actor  string
	marked bool
}

func (s *actorRecorder) ReadStream(ctx context.Context, id eventstore.StreamID, r eventstore.Range) iter.Seq2[eventstore.RecordedEvent, error] {
	s.marked = prefetch.IsForFold(ctx, s)
	return func(yield func(eventstore.RecordedEvent, error) bool) {
		for e, err := range s.Store.ReadStream(ctx, id, r) {
			if s.actor = e.Metadata.Actor; !yield(e, err) {
				return
			}
		}
	}
}

func TestAppLoadsMetadataOnlyForWrappers(t *testing.T) {
	t.Parallel()
	type tallied struct{}
	tally := aggregate.Define("tally", func(n int, _ tallied) int { return n + 1 }, eventstore.NewCatalog(eventstore.TypeOf[tallied]("tally.tallied")))
	store := apptest.New(t, pgtest.New(t), func(*daybook.App) {}).Store()
	wrapper, ctx := &actorRecorder{Store: store}, eventstore.WithMetadata(t.Context(), eventstore.Metadata{Actor: "clerk"})
	tallies := aggregate.NewRepository(wrapper, tally)
	for range 2 {
		_, err := tallies.Handle(ctx, "a", func(int) ([]tallied, error) { return []tallied{{}}, nil })
		livetest.Check(t, err)
	}
	if !wrapper.marked || wrapper.actor != "clerk" {
		t.Errorf("the wrapper's read: marked as a fold %t, actor %q; want true and clerk", wrapper.marked, wrapper.actor)
	}
	fold := prefetch.ForFold(ctx, store)
	_, afterSnapshot, err := store.Load(fold, tally.Stream("a"), "none", 0)
	livetest.Check(t, err)
	n := 0
	for _, events := range []iter.Seq2[eventstore.RecordedEvent, error]{store.ReadStream(fold, tally.Stream("a"), eventstore.Range{}), afterSnapshot} {
		for e, err := range events {
			if n++; err != nil || e.Metadata.Actor != "" {
				t.Errorf("a fold without a wrapper got actor %q and error %v, want neither", e.Metadata.Actor, err)
			}
		}
	}
	if n != 4 {
		t.Errorf("got %d events, want 4", n)
	}
}
