package versions

import (
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/base/control"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

// A rebuild with a scope needs no shadow. Package viewcheck queues it, and recomputes the rows of the active version in
// place. This file has the parts that concern builds and their erasure marks.

// ErasureScope is the scope of a request that cleans whatever the pending erasures of a build have changed.
const ErasureScope = "erasures"

// InPlace asks a worker to clean a marked view in place. It reports false if the view needs a shadow instead.
type InPlace func(context.Context, pgx.Tx, Build) (requested bool, err error)

// CanRecompute reports whether a worker can recompute the rows of b from the events that b has applied.
func (b Build) CanRecompute() bool {
	return b.Role == Active && b.IsView() && (b.Complete || !b.IsInline())
}

// Marks describes erasures and deletions for which a build has yet to be cleaned.
type Marks struct {
	Subjects []string
	// Streams are the stored names of the streams whose events they have changed or removed.
	Streams []string
	// Unknown is set if the streams of a subject are not known.
	Unknown bool
}

// ReadMarks returns the oldest marks of b whose erasures wait for nothing but projections.
func ReadMarks(ctx context.Context, db pgsql.DB, b Build) (m Marks, err error) {
	err = db.QueryRow(ctx, pgsql.Expand(`
WITH due AS (
  SELECT e.subject, CASE WHEN `+control.IsRemovalSQL+` THEN '{}' WHEN `+control.IsDeletionSQL+` THEN ARRAY[`+control.DeletedStreamSQL+`] ELSE e.streams END AS streams
    FROM {schema}.projection_erasures m JOIN {schema}.erasures e USING (subject)
   WHERE m.consumer = $1 AND m.version = $2 AND e.completed_at IS NULL AND e.phase = 'projections' ORDER BY e.number LIMIT 10000)
SELECT ARRAY(SELECT subject FROM due), ARRAY(SELECT DISTINCT unnest(streams) FROM due), EXISTS (SELECT FROM due WHERE streams = '{}')`, b.Store),
		b.Name, b.Version).Scan(&m.Subjects, &m.Streams, &m.Unknown)
	return m, err
}

// Clear removes the marks from b, whose rows are clean. The caller holds [Lock], and has checked b's generation: a shadow
// that replaces the rows also brings its own marks.
func (m Marks) Clear(ctx context.Context, tx pgx.Tx, b Build) error {
	return exec(ctx, tx, b.Ref, "DELETE FROM {schema}.projection_erasures WHERE consumer = $1 AND version = $2 AND subject = ANY ($3::text[])", m.Subjects)
}

// Interrupt rejects all rows of b that have been computed but not written: those of running batches by a fence, and those
// of repairs and rebuilds in place by a new generation.
func Interrupt(ctx context.Context, pool pgsql.Beginner, b Build) error {
	return Transact(ctx, pool, b.Store, b.Name, func(tx pgx.Tx, _ []Build) error {
		if err := registry.Fence(ctx, tx, b.Ref); err != nil {
			return err
		}
		return update(ctx, tx, b.Ref, restartWorkers)
	})
}
