package consumer

import (
	"context"
	"sort"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
)

// UpTo returns s as a log that ends at a position.
func UpTo(s Source, end eventstore.Position) Source {
	bounded := upTo{s, end}
	if sequences, ok := s.(SequenceReader); ok { // its pages end with what was applied before
		return struct {
			upTo
			SequenceReader
		}{bounded, sequences}
	}
	return bounded
}

// upTo is a source that ends at a position.
type upTo struct {
	Source
	end eventstore.Position
}

func (s upTo) ReadPage(ctx context.Context, after eventstore.Position, f eventstore.Filter, limit int) (eventstore.Page, error) {
	if !after.Before(s.end) {
		return eventstore.Page{Through: after}, nil
	}
	page, err := s.Source.ReadPage(ctx, after, f, limit)
	if page.Through.After(s.end) {
		page.Through = s.end
		n := sort.Search(len(page.Events), func(i int) bool { return page.Events[i].Position.After(s.end) })
		page.Events = page.Events[:n]
	}
	return page, err
}

// Carries says what the source does: a projection that is caught up with from a topic has followed that topic.
func (s upTo) Carries() string { return CarriedBy(s.Source) }

// Begin lets the source know who reads it.
func (s upTo) Begin(ctx context.Context, db *pgxpool.Pool, ref Ref) (eventstore.Position, error) {
	return BeginAt(ctx, s.Source, db, ref)
}

func (s upTo) Wait(ctx context.Context, after eventstore.Position) error {
	if after.Before(s.end) {
		return s.Source.Wait(ctx, after)
	}
	<-ctx.Done()
	return ctx.Err()
}
