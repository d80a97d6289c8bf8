package e2e_test

import (
	"iter"
	"testing"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/prefetch"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
)

func TestAppFoldsWithoutMetadata(t *testing.T) {
	t.Parallel()
	type tallied struct{}
	tally := aggregate.Define("tally", func(n int, _ tallied) int { return n + 1 }, eventstore.NewCatalog(eventstore.TypeOf[tallied]("tally.tallied")))
	store := apptest.New(t, pgtest.New(t), func(*daybook.App) {}).Store()
	ctx := eventstore.WithMetadata(t.Context(), eventstore.Metadata{Actor: "clerk"})
	tallies := aggregate.NewRepository(store, tally)
	for range 2 {
		_, err := tallies.Handle(ctx, "a", func(int) ([]tallied, error) { return []tallied{{}}, nil })
		livetest.Check(t, err)
	}
	fold := prefetch.ForFold(ctx, store)
	_, afterSnapshot, err := store.Load(fold, tally.Stream("a"), "none", 0)
	livetest.Check(t, err)
	n := 0
	for _, events := range []iter.Seq2[eventstore.RecordedEvent, error]{store.ReadStream(fold, tally.Stream("a"), eventstore.Range{}), afterSnapshot} {
		for e, err := range events {
			if n++; err != nil || e.Metadata.Actor != "" {
				t.Errorf("a fold got actor %q and error %v, want neither", e.Metadata.Actor, err)
			}
		}
	}
	if n != 4 {
		t.Errorf("got %d events, want 4", n)
	}
}
