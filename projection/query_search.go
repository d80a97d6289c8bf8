package projection

import (
	"context"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/projection/internal/mapping"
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

// queryWith runs a statement of a [Query], and plans it as its text needs.
func (r *reader) queryWith(ctx context.Context, plan mapping.TextPlan, read func(pgx.Rows) error, sql string, args []any) error {
	if plan == mapping.NoText {
		return query(ctx, r.db, read, sql, args...)
	}
	_, batches := r.db.(batcher)
	cached := plan == mapping.Cached || plan == mapping.CachedWithoutTenant && !r.scope.HasTenant()
	if cached && batches && r.unchanged == "" { // the check of an inactive version needs a sequential scan
		return queryByIndex(ctx, r.db, read, sql, args...)
	}
	return query(ctx, r.db, read, sql, slices.Concat([]any{pgx.QueryExecModeExec}, args)...)
}
