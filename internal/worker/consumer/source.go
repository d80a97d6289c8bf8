package consumer

import (
	"context"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/command/protocol"
)

// Source is a log of events that a consumer can read. The logs of all engines implement it.
type Source interface {
	// ReadPage returns at most limit events after a position that f selects, and the position up to which the page is
	// complete. An error that matches [eventstore.ErrHistory] stops the consumer; after any other it waits and reads
	// again. A source that ignores f.PageBytes works, but its pages are limited by count only.
	ReadPage(ctx context.Context, after eventstore.Position, f eventstore.Filter, limit int) (protocol.Page, error)
	// Wait returns when the log may have events after a position, or when ctx ends.
	Wait(ctx context.Context, after eventstore.Position) error
}

// Stream is a [Source] that receives events from a broker, each partition separately. It can also be read as a log.
type Stream interface {
	Source
	NamedSource
	// Follow starts receiving for one consumer.
	Follow(ctx context.Context, f Follower) (Feed, error)
}

// Beginner is implemented by a [Source] that must know its consumers.
type Beginner interface {
	// Begin is called at the start of each lease term, with the workers' pool. It returns the start position for a
	// consumer that has applied nothing yet; see also [StartOf].
	Begin(ctx context.Context, db *pgxpool.Pool, ref Ref) (eventstore.Position, error)
}

// beginSource calls Begin if s is a [Beginner]. Any other source starts at the beginning of the log.
func beginSource(ctx context.Context, s Source, db *pgxpool.Pool, ref Ref) (eventstore.Position, error) {
	if b, ok := s.(Beginner); ok {
		return b.Begin(ctx, db, ref)
	}
	return eventstore.Position{}, nil
}

// NamedSource is implemented by a [Source] that may differ from the whole log.
type NamedSource interface {
	// Carries returns the name of the source's content, which is stored with the consumer. It is empty for the whole log.
	// A consumer may switch between sources with the same name.
	Carries() string
}

// sourceName returns the name of a source's content; see [NamedSource].
func sourceName(s Source) string {
	if named, ok := s.(NamedSource); ok {
		return named.Carries()
	}
	return ""
}

// CatchUpSource is implemented by a [Source] that can read old events from another one.
type CatchUpSource interface {
	// CatchesUpFrom returns that source, or nil.
	CatchesUpFrom() Source
}

// ResumableSource is a [NamedSource] that adds its own state to the stored name.
type ResumableSource interface {
	NamedSource
	// CanResume reports whether the source can continue from the stored name, which then stays unchanged. It is called at
	// the start of a lease term if the names differ.
	CanResume(stored string) bool
}

// KeyReader is implemented by a [Source] that can read the events of one partition key. Any other source is scanned page
// by page when a key drains.
type KeyReader interface {
	// ReadSequence returns at most limit events of a partition key in (after, upTo] that f selects. A page may be empty
	// although more events follow: continue from its Through until that reaches upTo.
	ReadSequence(ctx context.Context, partition int, key string, after, upTo eventstore.Position, f eventstore.Filter, limit int) (protocol.Page, error)
}

// UpTo returns s as a log that ends at a position.
func UpTo(s Source, end eventstore.Position) Source {
	bounded := boundedSource{s, end}
	if keys, ok := s.(KeyReader); ok { // needs no bound, because it reads only up to the checkpoint
		return struct {
			boundedSource
			KeyReader
		}{bounded, keys}
	}
	return bounded
}

type boundedSource struct {
	Source
	end eventstore.Position
}

func (s boundedSource) ReadPage(ctx context.Context, after eventstore.Position, f eventstore.Filter, limit int) (protocol.Page, error) {
	if !after.Before(s.end) {
		return protocol.Page{Through: after}, nil
	}
	page, err := s.Source.ReadPage(ctx, after, f, limit)
	if page.Through.After(s.end) {
		page.Through = s.end
		page.Events = page.Events[:countThrough(page.Events, s.end.Ordinal())]
	}
	return page, err
}

func (s boundedSource) Wait(ctx context.Context, after eventstore.Position) error {
	if after.Before(s.end) {
		return s.Source.Wait(ctx, after)
	}
	<-ctx.Done()
	return ctx.Err()
}

// BetweenAppends lets a reader reach the end, wherever that is.
func (s boundedSource) BetweenAppends(p eventstore.Position) bool {
	return p == s.end || betweenAppends(s.Source, p)
}

func (s boundedSource) Carries() string { return sourceName(s.Source) }

func (s boundedSource) Begin(ctx context.Context, db *pgxpool.Pool, ref Ref) (eventstore.Position, error) {
	return beginSource(ctx, s.Source, db, ref)
}
