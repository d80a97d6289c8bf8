package programs

import (
	"context"
	"iter"
	"slices"
	"testing"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/daybooktest"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/memory"
)

// translate turns a stored event ID into the application's, and back.
func translate(e *eventstore.EventData) { e.ID[15] ^= 0xff }

type translatedReads struct{ aggregate.Store }

func (s translatedReads) ReadStream(ctx context.Context, stream eventstore.StreamID, r eventstore.Range) iter.Seq2[eventstore.RecordedEvent, error] {
	return func(yield func(eventstore.RecordedEvent, error) bool) {
		for e, err := range s.Store.ReadStream(ctx, stream, r) {
			if err == nil {
				translate(&e.EventData)
			}
			if !yield(e, err) {
				return
			}
		}
	}
}

type translatedWrites struct{ aggregate.Store }

func (s translatedWrites) Append(ctx context.Context, writes ...eventstore.Write) (eventstore.AppendResult, error) {
	writes = slices.Clone(writes)
	for i := range writes {
		writes[i].Events = slices.Clone(writes[i].Events)
		for j := range writes[i].Events {
			translate(&writes[i].Events[j])
		}
	}
	return s.Store.Append(ctx, writes...)
}

func TestWrapperTranslatesEventIDs(t *testing.T) {
	t.Parallel()
	app := daybooktest.Start(t, daybook.Config{}, func(app *daybook.App) { daybook.Aggregate(app, accountType) })
	for kind, store := range map[string]aggregate.Store{"postgres": app.Store(), "memory": memory.New(memory.Config{})} {
		for direction, wrapper := range map[string]aggregate.Store{
			"reads": translatedReads{store}, "writes": translatedWrites{store}, "both": translatedReads{translatedWrites{store}},
		} {
			for cache, options := range map[string][]aggregate.Option{"uncached": nil, "cached": {aggregate.WithCache(1 << 20)}} {
				id := kind + "." + direction + "." + cache
				t.Run(id, func(t *testing.T) { wantCommandsToWork(t, wrapper, id, options) })
			}
		}
	}
}

func wantCommandsToWork(t *testing.T, store aggregate.Store, id string, options []aggregate.Option) {
	accounts := aggregate.NewRepository(store, accountType, options...)
	for range 3 {
		check(t, book(t.Context(), accounts, id, 1))
	}
	accounts = aggregate.NewRepository(store, accountType, options...)
	for range 3 {
		_, err := aggregate.Transact(t.Context(), store, func(w *aggregate.Work) error { return accounts.In(w, id).Decide(Book{10}.Decide) })
		check(t, err)
	}
	if got := load(t, accounts, id).Cents; got != 33 {
		t.Errorf("got %d cents, want 33", got)
	}
}
