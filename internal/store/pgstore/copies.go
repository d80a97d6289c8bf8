package pgstore

import (
	"context"
	"iter"
	"strings"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/copies"
	"github.com/daybook-go/daybook/internal/command/protocol"
	"github.com/daybook-go/daybook/internal/privacy/personal"
	"github.com/daybook-go/daybook/snapshot"
)

// The functions in this file tell a projection what its handler reads from the store; see package copies. They do
// nothing outside a handler. The store's own reads do not pass through them, nor do those that a command prefetches.

// noteEvents also ends events, which are in the order of the log, at the handler's own if it reads as of that.
func (s *Store) noteEvents(ctx context.Context, events iter.Seq2[eventstore.RecordedEvent, error]) iter.Seq2[eventstore.RecordedEvent, error] {
	handler := copies.From(ctx)
	if handler == nil {
		return events
	}
	handled := handler.Handling()
	atEvent := handled.AtEvent()
	if err := handled.CheckStore(s.epoch); err != nil {
		return failedRead(err)
	}
	return func(yield func(eventstore.RecordedEvent, error) bool) {
		for e, err := range events {
			if err == nil && atEvent && e.Position.After(handled.Position) {
				return
			}
			if err == nil {
				handler.NoteStream(e.Stream.Category, personal.IsEnvelope(e.Data))
			}
			if !yield(e, err) {
				return
			}
		}
	}
}

func notePage(ctx context.Context, page protocol.Page) {
	if handler := copies.From(ctx); handler != nil {
		for _, e := range page.Events {
			handler.NoteStream(e.Stream.Category, personal.IsEnvelope(e.Data))
		}
	}
}

// noteSnapshot recognizes a state with personal values by the erasure count in its fingerprint, as erase_all_copies does.
func noteSnapshot(ctx context.Context, snap snapshot.Snapshot) {
	if handler := copies.From(ctx); handler != nil && snap.Version != 0 {
		handler.NoteStream(snap.Stream.Category, strings.Contains(snap.Fingerprint, "+e"))
	}
}
