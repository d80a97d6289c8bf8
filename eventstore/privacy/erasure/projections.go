package erasure

import (
	"context"
	"maps"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/versions"
)

// startRebuilds rebuilds or empties the marked projections.
func (e *Erasures) startRebuilds(ctx context.Context) error {
	rows, _ := e.pool.Query(ctx, e.sql(`
SELECT subject FROM {schema}.erasures WHERE completed_at IS NULL AND phase = 'projections' ORDER BY number LIMIT $1`), maxBatch)
	subjects, err := pgx.CollectRows(rows, pgx.RowTo[string])
	if err != nil || len(subjects) == 0 {
		return err
	}
	return versions.StartErasure(ctx, e.pool, e.schema, subjects)
}

// finish continues the erasures whose marked projections are clean. It marks the projections that read those, or
// completes the erasure if there are none. A reader that was cleaned before its source could copy the values again.
func (e *Erasures) finish(ctx context.Context, tx pgx.Tx, subjects []string) error {
	granted, err := e.hasCurrentGrants(ctx, tx)
	if err != nil {
		return err
	}
	sources, err := e.readSources(ctx, tx)
	if err != nil {
		return err
	}
	byReaders := map[string][]string{} // subjects, by the names of their next readers
	var subject string
	var marked, readers []string
	var hadKey bool
	rows, _ := tx.Query(ctx, e.sql(`
SELECT subject, e.projections, e.readers, k.had_key FROM {schema}.erasures e JOIN {schema}.subject_keys k USING (subject)
 WHERE subject = ANY ($1) ORDER BY e.number`), subjects)
	if _, err := pgx.ForEachRow(rows, []any{&subject, &marked, &readers, &hadKey}, func() error {
		var next string
		if hadKey && granted {
			next = strings.Join(sources.nextReaders(append(marked, versions.Aggregates), readers), " ")
		}
		byReaders[next] = append(byReaders[next], subject)
		return nil
	}); err != nil {
		return err
	}
	for next, subjects := range byReaders {
		if next == "" {
			err = e.complete(ctx, tx, subjects)
		} else {
			err = e.markReaders(ctx, tx, subjects, strings.Fields(next))
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (e *Erasures) markReaders(ctx context.Context, tx pgx.Tx, subjects, names []string) error {
	if err := versions.MarkReaders(ctx, tx, e.schema, subjects, names); err != nil {
		return err
	}
	_, err := tx.Exec(ctx, e.sql("UPDATE {schema}.erasures SET readers = readers || $2::text[] WHERE subject = ANY ($1)"), subjects, names)
	return err
}

// complete erases the error texts again: until now, new ones could quote the rows of a projection.
func (e *Erasures) complete(ctx context.Context, tx pgx.Tx, subjects []string) error {
	if err := versions.MarkUnchecked(ctx, tx, e.schema, subjects); err != nil {
		return err
	}
	return e.eraseAndSet(ctx, tx, subjects, "phase = 'done', streams = '{}', completed_at = clock_timestamp()")
}

// sourceGraph maps each handler projection to the projections that it reads.
type sourceGraph map[string][]string

func (e *Erasures) readSources(ctx context.Context, tx pgx.Tx) (sourceGraph, error) {
	g := sourceGraph{}
	var reader, source string
	rows, _ := tx.Query(ctx, e.sql("SELECT DISTINCT consumer, unnest(sources) FROM {schema}.projection_versions"))
	_, err := pgx.ForEachRow(rows, []any{&reader, &source}, func() error {
		g[reader] = append(g[reader], source)
		return nil
	})
	return g, err
}

// nextReaders returns the projections to clean next: those that read a marked one, directly or not, are not done, and
// read no other such projection. Projections that read each other are cleaned together.
func (g sourceGraph) nextReaders(marked, done []string) (next []string) {
	var due []string
	for _, name := range slices.Sorted(maps.Keys(g)) {
		if !slices.Contains(done, name) && slices.ContainsFunc(marked, func(source string) bool { return g.reads(name, source, map[string]bool{}) }) {
			due = append(due, name)
		}
	}
	for _, name := range due {
		if !slices.ContainsFunc(due, func(other string) bool {
			return g.reads(name, other, map[string]bool{}) && !g.reads(other, name, map[string]bool{})
		}) {
			next = append(next, name)
		}
	}
	return next
}

func (g sourceGraph) reads(reader, source string, seen map[string]bool) bool {
	if seen[reader] {
		return false
	}
	seen[reader] = true
	return slices.ContainsFunc(g[reader], func(direct string) bool { return direct == source || g.reads(direct, source, seen) })
}
