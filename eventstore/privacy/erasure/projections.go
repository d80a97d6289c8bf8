package erasure

import (
	"context"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/versions"
)

// startRebuilds rebuilds or empties the marked projections. If awaited is not empty, it ignores the errors of other
// subjects.
func (e *Erasures) startRebuilds(ctx context.Context, awaited string) error {
	rows, _ := e.pool.Query(ctx, e.sql(`
SELECT subject FROM {schema}.erasures WHERE completed_at IS NULL AND phase = 'projections' ORDER BY subject <> $2, number LIMIT $1`), maxBatch, awaited)
	subjects, err := pgx.CollectRows(rows, pgx.RowTo[string])
	if err != nil || len(subjects) == 0 {
		return err
	}
	switch err := versions.StartErasure(ctx, e.pool, e.schema, subjects); {
	case err == nil || awaited == "":
		return err
	case subjects[0] == awaited:
		return versions.StartErasure(ctx, e.pool, e.schema, subjects[:1])
	}
	return nil
}

// markDue marks all readers, which are the projections that read other projections, before their sources are clean.
// Their rebuilds still wait for the sources, but a single Migrate can create the tables for all of them.
func (e *Erasures) markDue(ctx context.Context, tx pgx.Tx, subjects []string) error {
	progress, err := versions.ListReaders(ctx, tx, e.schema, subjects)
	if err != nil {
		return err
	}
	for due, subjects := range groupBy(progress, func(r versions.Readers) []string { return r.Due }) {
		if err := versions.MarkReaders(ctx, tx, e.schema, subjects, strings.Fields(due)); err != nil {
			return err
		}
	}
	return nil
}

// groupBy groups subjects by the projections that names returns, joined with spaces. It omits subjects with an empty
// list.
func groupBy(progress []versions.Readers, names func(versions.Readers) []string) map[string][]string {
	subjects := map[string][]string{}
	for _, r := range progress {
		if key := strings.Join(names(r), " "); key != "" {
			subjects[key] = append(subjects[key], r.Subject)
		}
	}
	return subjects
}

// finishableSQL is false for an erasure e that has nothing to do until its marked projections are clean.
const finishableSQL = `(NOT EXISTS (SELECT FROM {schema}.projection_erasures m WHERE m.subject = e.subject)
    OR EXISTS (SELECT FROM {schema}.projection_versions v WHERE v.sources <> '{}' AND v.consumer <> ALL (e.readers)))`

// finish marks the readers whose sources are clean, and completes the erasures that have nothing left to clean.
func (e *Erasures) finish(ctx context.Context, tx pgx.Tx, subjects []string) error {
	progress, err := versions.ListReaders(ctx, tx, e.schema, subjects)
	if err != nil {
		return err
	}
	for next, subjects := range groupBy(progress, func(r versions.Readers) []string { return r.Next }) {
		if err := e.markReaders(ctx, tx, subjects, strings.Fields(next)); err != nil {
			return err
		}
	}
	var clean []string
	for _, r := range progress {
		if len(r.Marked)+len(r.Due) == 0 {
			clean = append(clean, r.Subject)
		}
	}
	if len(clean) == 0 {
		return nil
	}
	return e.complete(ctx, tx, clean)
}

func (e *Erasures) markReaders(ctx context.Context, tx pgx.Tx, subjects, names []string) error {
	if err := versions.MarkReaders(ctx, tx, e.schema, subjects, names); err != nil {
		return err
	}
	_, err := tx.Exec(ctx, e.sql("UPDATE {schema}.erasures SET readers = readers || $2::text[] WHERE subject = ANY ($1)"), subjects, names)
	return err
}

// complete finishes the erasures. It erases error texts a second time, because errors stored since the first time may
// quote the old rows of a projection.
func (e *Erasures) complete(ctx context.Context, tx pgx.Tx, subjects []string) error {
	if refreshing, err := e.refreshingViews(ctx, tx); err != nil || len(refreshing) > 0 {
		return err
	}
	if err := versions.MarkUnchecked(ctx, tx, e.schema, subjects); err != nil {
		return err
	}
	granted, err := e.hasCurrentGrants(ctx, tx)
	if err == nil && granted {
		_, err = tx.Exec(ctx, e.sql(outsideSQL+`
UPDATE {schema}.erasures e SET checked_tags = scanned_tags, outside = ARRAY(SELECT o.id FROM outside o WHERE `+holdsCopiesSQL+`)
 WHERE subject = ANY ($1)`), subjects)
	}
	if err != nil {
		return err
	}
	return e.eraseAndSet(ctx, tx, subjects, "phase = 'done', streams = '{}', completed_at = clock_timestamp()")
}
