package viewcheck

import (
	"context"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/command/replaycheck"
	"github.com/daybook-go/daybook/internal/projection/versions"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

// Subject describes a view or window to the checks of an App. Only Ref is set for a handler projection.
type Subject struct {
	Ref registry.Ref
	// Table is quoted. Types are the stored event types that it folds.
	Table string
	Types []string
	// Personal is set if those events have personal fields.
	Personal bool
	Keys     Keys
	// SharedIDs is that of the view or window.
	SharedIDs bool
	NewSample func() Sample
	// Fold replays the projection in memory. Its Start is nil for a projection with handlers.
	Fold replaycheck.Fold
	// NewWorker returns a Worker for a build, without a pool and a source. It is nil except for a view.
	NewWorker func(versions.Build) Worker
	// Erasure is the method by which it removes personal data, such as [versions.EraseByCallback], or empty.
	Erasure string
	// Lossy is the reason why the view's table cannot be created, or nil.
	Lossy error
	// Declared returns the build that an installation would create, in a store with or without tenants.
	Declared func(tenants bool) versions.Build
	// Replace rebuilds the projection in place, as a development database does after an edit. If the projection
	// cannot be rebuilt, it returns the reason with its remedy.
	Replace func(ctx context.Context, pool *pgxpool.Pool, safeHead int64) (kept string, err error)
	// Ask returns an error for each declaration that the projection lacks, given the installed versions of its name.
	Ask func(ctx context.Context, db pgsql.DB, installed []versions.Installed) (open []error, err error)
}

// SampleRows is the number of rows that a [Sample] takes from each end of the table, and from the start of the log.
const SampleRows = 50

// Sample holds a few rows as they are stored, and as a replay produces them.
type Sample interface {
	// Load chooses the rows and reads them. first holds early events of each type, and the first events of the log. Their
	// keys reveal rows that the table lacks.
	Load(ctx context.Context, tx pgx.Tx, first []eventstore.RecordedEvent) error
	// Keys returns the chosen keys if they are strings. A key that names a stream has its stored form.
	Keys() []string
	// Fold replays events into the chosen rows.
	Fold(events []eventstore.RecordedEvent) error
	Compare() []Comparison
}

// Comparison is the result for one row of a [Sample].
type Comparison struct {
	// Key is as in Sample.Keys.
	Key       string
	Different bool
	// Lossy is set if a row of the sample does not keep all of the state of its aggregate.
	Lossy bool
	// Shared is set if the row may have events of several partition keys, so that its value can depend on their order.
	Shared bool
}

// ViewSample implements [Sample] for a view with keys of type K and rows of type S.
type ViewSample[K comparable, S any] struct {
	// Choose selects the keys of the sample. It may return a key several times.
	Choose func(ctx context.Context, tx pgx.Tx, first []eventstore.RecordedEvent) ([]K, error)
	Read   func(ctx context.Context, tx pgx.Tx, keys []K, into map[K]S) error
	Replay func(events []eventstore.RecordedEvent, rows map[K]S, selected func(K, *eventstore.RecordedEvent) bool) error
	// Settle turns the states of Replay into rows, and reports whether one loses a detail.
	Settle func(states map[K]S) bool
	// Same compares two rows.
	Same func(a, b S) bool
	// Text returns a key as in Sample.Keys.
	Text func(K) string

	keys             []K
	origins          map[K]*origin
	stored, replayed map[K]S
}

// origin records whether a row has events of several partition keys.
type origin struct {
	first  string
	shared bool
}

// Load implements [Sample].
func (s *ViewSample[K, S]) Load(ctx context.Context, tx pgx.Tx, first []eventstore.RecordedEvent) error {
	chosen, err := s.Choose(ctx, tx, first)
	if err != nil {
		return err
	}
	s.origins, s.stored, s.replayed = map[K]*origin{}, map[K]S{}, map[K]S{}
	for _, key := range chosen {
		if s.origins[key] == nil {
			s.keys, s.origins[key] = append(s.keys, key), &origin{}
		}
	}
	return s.Read(ctx, tx, s.keys, s.stored)
}

// Keys implements [Sample].
func (s *ViewSample[K, S]) Keys() (keys []string) {
	for _, key := range s.keys {
		keys = append(keys, s.Text(key))
	}
	return keys
}

// Fold implements [Sample].
func (s *ViewSample[K, S]) Fold(events []eventstore.RecordedEvent) error {
	return s.Replay(events, s.replayed, func(key K, e *eventstore.RecordedEvent) bool {
		o := s.origins[key]
		switch {
		case o == nil:
			return false
		case o.first == "":
			o.first = e.PartitionKey
		case o.first != e.PartitionKey:
			o.shared = true
		}
		return true
	})
}

// Compare implements [Sample].
func (s *ViewSample[K, S]) Compare() (all []Comparison) {
	lossy := s.Settle(s.replayed)
	for _, key := range s.keys {
		got, stored := s.stored[key]
		want, expected := s.replayed[key]
		same := stored == expected && (!stored || s.Same(got, want))
		all = append(all, Comparison{Key: s.Text(key), Different: !same, Lossy: lossy, Shared: s.origins[key].shared})
	}
	return all
}
