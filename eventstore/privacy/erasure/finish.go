package erasure

import (
	"context"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/projection/versions"
)

// finishableSQL is false for an erasure e that has nothing to do until its marked projections are clean.
const finishableSQL = `(NOT EXISTS (SELECT FROM {schema}.projection_erasures m WHERE m.subject = e.subject)
    OR EXISTS (SELECT FROM {schema}.projection_versions v WHERE ` + versions.SourcesSQL + ` <> '{}' AND v.consumer <> ALL (e.readers)))`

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
	clean, err = e.awaitMirrors(ctx, tx, clean)
	if err != nil || len(clean) == 0 {
		return err
	}
	ready, err := e.noteIndexes(ctx, tx, clean)
	if err != nil || len(ready) == 0 {
		return err
	}
	return e.awaitStatistics(ctx, tx, ready)
}

func (e *Erasures) markReaders(ctx context.Context, tx pgx.Tx, subjects, names []string) error {
	if err := versions.MarkReaders(ctx, tx, e.schema, subjects, names); err != nil {
		return err
	}
	if err := e.unlistTables(ctx, tx, subjects); err != nil {
		return err
	}
	_, err := tx.Exec(ctx, e.sql("UPDATE {schema}.erasures SET readers = readers || $2::text[] WHERE subject = ANY ($1)"), subjects, names)
	return err
}

// complete records what the erasures could not reach, and marks them as done.
func (e *Erasures) complete(ctx context.Context, tx pgx.Tx, subjects []string) error {
	if refreshing, err := e.refreshingViews(ctx, tx); err != nil || len(refreshing) > 0 {
		return err
	}
	if err := versions.MarkUnchecked(ctx, tx, e.schema, subjects); err != nil {
		return err
	}
	_, err := tx.Exec(ctx, e.sql(outsideSQL+`
UPDATE {schema}.erasures e SET checked_tags = tags_at_scan,
       outside = ARRAY(SELECT o.id FROM outside o WHERE `+holdsCopiesSQL+` UNION ALL `+versions.CarriedSQL+` UNION ALL `+notedIndexesSQL+`)
 WHERE subject = ANY ($1)`), subjects)
	if _, deletions, _ := splitDeletions(subjects); err == nil && len(deletions) > 0 {
		err = e.noteRemaining(ctx, tx, deletions)
	}
	if err != nil {
		return err
	}
	if err := e.sweep(ctx, tx, subjects, "copies", "state"); err != nil {
		return err
	}
	_, err = tx.Exec(ctx, e.setSQL("phase = 'done', streams = '{}', completed_at = clock_timestamp()"), subjects)
	return err
}
