package viewcheck

import (
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/ops/finding"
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
	// Findings follow from the definition alone.
	Findings  []finding.Finding
	NewSample func() Sample
}

// SampleRows is the number of rows that a [Sample] takes from each end of the table, and from the start of the log.
const SampleRows = 50

// Sample holds a few rows as they are stored, and as a replay produces them.
type Sample interface {
	// Load chooses the rows and reads them. first holds the first events of the log, whose keys reveal rows that the
	// table lacks.
	Load(ctx context.Context, tx pgx.Tx, first []eventstore.RecordedEvent) error
	// Keys returns the chosen keys if they are strings.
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
	// Shared is set if the row may have events of several partition keys, so that its value can depend on their order.
	Shared bool
}
