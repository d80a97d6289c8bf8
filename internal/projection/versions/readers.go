package versions

import (
	"context"
	"maps"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// In this file, a reader is a projection whose handlers read other projections, its sources. An erasure cleans a reader
// only after its sources. Otherwise the reader could copy the personal data from them again.

// Readers describes which projections a pending erasure still has to clean.
type Readers struct {
	Subject string
	Marked  []string // the projections that are being cleaned, sorted
	Due     []string // the projections that read an affected projection and must be cleaned after it
	Next    []string // the part of Due that can be cleaned now, because its sources are clean
}

// ListReaders returns the progress of the subjects' erasures. If subjects is nil, it lists all erasures that are
// cleaning projections.
func ListReaders(ctx context.Context, db pgsql.DB, store string, subjects []string) ([]Readers, error) {
	sources, err := readSources(ctx, db, store)
	if err != nil {
		return nil, err
	}
	rows, _ := db.Query(ctx, pgsql.Expand(`
SELECT subject, ARRAY(SELECT DISTINCT m.consumer FROM {schema}.projection_erasures m WHERE m.subject = e.subject ORDER BY 1),
       CASE WHEN k.had_key IS NOT FALSE THEN e.projections || ARRAY(SELECT $2::text WHERE e.events > 0) END, e.readers
  FROM {schema}.erasures e LEFT JOIN {schema}.subject_keys k USING (subject)
 WHERE e.completed_at IS NULL AND coalesce(subject = ANY ($1::text[]), e.phase = 'projections') ORDER BY e.number`, store), subjects, AggregateSource)
	return pgx.CollectRows(rows, func(row pgx.CollectableRow) (r Readers, err error) {
		var affected, done []string
		err = row.Scan(&r.Subject, &r.Marked, &affected, &done)
		r.Due = sources.due(affected, done)
		r.Next = sources.next(r.Due, slices.Concat(r.Due, r.Marked))
		return r, err
	})
}

// AwaitsSources reports whether a rebuild of the projection should be postponed. That is so while an erasure is still
// cleaning projections that this one reads, because the rebuild would have to be repeated afterwards. It reports false
// if another erasure is already waiting for the rebuild.
func AwaitsSources(ctx context.Context, db pgsql.DB, store, name string) (waits bool, err error) {
	pending, err := ListReaders(ctx, db, store, nil)
	for _, r := range pending {
		due := slices.Contains(r.Due, name)
		if !due && slices.Contains(r.Marked, name) {
			return false, nil
		}
		waits = waits || due
	}
	return waits, err
}

// sourceGraph maps each reader to the projections that it reads.
type sourceGraph map[string][]string

func readSources(ctx context.Context, db pgsql.DB, store string) (sourceGraph, error) {
	g := sourceGraph{}
	var reader, source string
	rows, _ := db.Query(ctx, pgsql.Expand("SELECT DISTINCT consumer, unnest(sources) FROM {schema}.projection_versions", store))
	_, err := pgx.ForEachRow(rows, []any{&reader, &source}, func() error {
		g[reader] = append(g[reader], source)
		return nil
	})
	return g, err
}

// due returns the projections that read an affected projection, directly or indirectly, and are not in done.
func (g sourceGraph) due(affected, done []string) []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(g)), func(name string) bool {
		return slices.Contains(done, name) || !slices.ContainsFunc(affected, func(source string) bool { return g.reads(name, source, map[string]bool{}) })
	})
}

// next returns the projections in due that read none of the projections in unclean, which still hold personal data.
// Projections that read each other do not wait for each other, and are cleaned together.
func (g sourceGraph) next(due, unclean []string) []string {
	return slices.DeleteFunc(slices.Clone(due), func(name string) bool {
		return slices.ContainsFunc(unclean, func(other string) bool {
			return g.reads(name, other, map[string]bool{}) && !g.reads(other, name, map[string]bool{})
		})
	})
}

func (g sourceGraph) reads(reader, source string, seen map[string]bool) bool {
	if seen[reader] {
		return false
	}
	seen[reader] = true
	return slices.ContainsFunc(g[reader], func(direct string) bool { return direct == source || g.reads(direct, source, seen) })
}
