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
