package projection

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/projection/mapping"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// withSearch adds [View.Search] to v, whose table then has the column of words.
func (v *untypedView) withSearch(columns []string) *untypedView {
	v.search = columns
	return v
}

// forQuery adds [View.Search] only if q needs it. While a version that changes Search is built, the active version can
// therefore serve all other reads.
func (v *untypedView) forQuery(q Query, columns []string) *untypedView {
	if mapping.Query(q).HasText() {
		return v.withSearch(columns)
	}
	return v
}

// keepsPlan reports whether a statement of a search can use a cached plan.
func (r *reader) keepsPlan(plan mapping.TextPlan) bool {
	_, batches := r.db.(batcher)
	cached := plan == mapping.Cached || plan == mapping.CachedWithoutTenant && !r.scope.HasTenant()
	return cached && batches && r.unchanged == "" // the check of an inactive version needs a sequential scan
}

// search runs a statement with text.
func (r *reader) search(ctx context.Context, plan mapping.TextPlan, read func(pgx.Rows) error, sql string, args []any) error {
	if !r.keepsPlan(plan) {
		return query(ctx, r.db, read, sql, slices.Concat([]any{pgx.QueryExecModeExec}, args)...)
	}
	pool, pooled := r.db.(*pgxpool.Pool)
	if !pooled {
		return queryByIndex(ctx, r.db, read, sql, args...)
	}
	b := &pgx.Batch{}
	b.Queue("SELECT " + pgsql.IndexScansSQL + ", " + pgsql.GenericPlansSQL) // the settings end with the batch
	b.Queue(sql, args...).Query(read)
	return pool.SendBatch(ctx, b).Close()
}

// searchIfReady is an [earlyRead] that passes its rows on at once: one statement checks the version and searches it.
func (r *reader) searchIfReady(ctx context.Context, s statement, read func(pgx.Rows) error) (done bool, err error) {
	args := append(slices.Clip(s.args), r.ref.Name, r.ref.Version)
	ready := strings.ReplaceAll(readySQL, "= $2", fmt.Sprintf("= ($%d)", len(args)))
	ready = strings.ReplaceAll(ready, "= $1", fmt.Sprintf("= ($%d)", len(args)-1))
	// The result has no row unless the version is ready, and a row of NULLs if nothing matches.
	sql := "SELECT found.* FROM (" + pgsql.Expand(ready, r.ref.Store) + ") v(ready) LEFT JOIN (" + s.sql(r.own, "") + ") found ON true WHERE v.ready"
	sql, args = r.scope.Restrict(r.own.Quoted, sql, args)
	err = r.search(ctx, s.plan, func(rows pgx.Rows) error {
		done = rows.Next()
		if !done {
			return rows.Err()
		}
		return read(&peekedRows{Rows: rows, pending: rows.RawValues()[0] != nil})
	}, sql, args)
	return done, err
}

// peekedRows returns its current row once more if pending is set.
type peekedRows struct {
	pgx.Rows
	pending bool
}

func (p *peekedRows) Next() bool {
	pending := p.pending
	p.pending = false
	return pending || p.Rows.Next()
}
