// Package covered collects what the token of a command must cover: the events that its handler writes or decides on.
// The collection travels in the context, because the handler lies between the bus and the stores.
package covered

import (
	"context"
	"errors"
	"iter"
	"slices"
	"sync"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/command/tokens"
)

// Set is the collection of one command. It is safe for concurrent use. A nil Set ignores what it is told.
type Set struct {
	mu      sync.Mutex
	parts   []Part // one for each epoch
	lookups []Lookup
}

// Part is what a command has done in one store.
type Part struct {
	Token eventstore.Token
	// Written is set if the command has stored events, now or in the call that it repeats.
	Written bool
	// Fresh is set if it has stored some now. Token then ends after every commit that preceded the command.
	Fresh bool
}

// Lookup reads the token of events whose positions are unknown.
type Lookup func(context.Context) (eventstore.Token, error)

type key struct{}

// With returns a context whose reads and writes are noted in s.
func With(ctx context.Context, s *Set) context.Context { return context.WithValue(ctx, key{}, s) }

// From returns nil outside a command's handler.
func From(ctx context.Context) *Set {
	s, _ := ctx.Value(key{}).(*Set)
	return s
}

// Take returns the set of ctx, and a context without it. It is for a caller that knows better than the store which of
// its reads count.
func Take(ctx context.Context) (*Set, context.Context) {
	s := From(ctx)
	if s == nil {
		return nil, ctx
	}
	return s, With(ctx, nil)
}

// NoteRead records events that the handler has read.
func (s *Set) NoteRead(token eventstore.Token) { s.add(Part{Token: token}) }

// NoteWrite records the result of an append.
func (s *Set) NoteWrite(token eventstore.Token, repeated bool) {
	s.add(Part{Token: token, Written: true, Fresh: !repeated})
}

func (s *Set) add(p Part) {
	if s == nil || p.Token.IsZero() {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for i, old := range s.parts {
		if merged, err := old.Token.Merge(p.Token); err == nil {
			s.parts[i] = Part{merged, old.Written || p.Written, old.Fresh || p.Fresh}
			return
		}
	}
	s.parts = append(s.parts, p)
}

// Defer records reads that are made only if the command succeeds.
func (s *Set) Defer(lookups ...Lookup) {
	if s == nil {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.lookups = append(s.lookups, lookups...)
}

func (s *Set) takeLookups() []Lookup {
	s.mu.Lock()
	defer s.mu.Unlock()
	lookups := s.lookups
	s.lookups = nil
	return lookups
}

// LookUp makes the deferred reads.
func (s *Set) LookUp(ctx context.Context) (failed error) {
	for _, lookup := range s.takeLookups() {
		token, err := lookup(ctx)
		s.NoteRead(token)
		if failed == nil && !errors.Is(err, eventstore.ErrStreamDeleted) {
			failed = err
		}
	}
	return failed
}

// Parts returns the stores in the order of their first use.
func (s *Set) Parts() []Part {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.parts)
}

// PassTo adds s to the set of the command's sender, which may be nil.
func (s *Set) PassTo(sender *Set) {
	if sender == nil {
		return
	}
	for _, p := range s.Parts() {
		sender.add(p)
	}
	sender.Defer(s.takeLookups()...)
}

// Stream notes the last of a stream's events that the handler of ctx receives.
func Stream(ctx context.Context, epoch uuid.UUID, events iter.Seq2[eventstore.RecordedEvent, error]) iter.Seq2[eventstore.RecordedEvent, error] {
	s := From(ctx)
	if s == nil {
		return events
	}
	return func(yield func(eventstore.RecordedEvent, error) bool) {
		var last eventstore.RecordedEvent
		for e, err := range events {
			if err == nil {
				last = e
			}
			if !yield(e, err) {
				break
			}
		}
		s.NoteRead(tokens.Of(epoch, last.Stream, last.Partition, last.Position.Ordinal()))
	}
}
