package projection

import (
	"context"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"sync"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/pg/pgsql"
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

// searchedTables maps a tableDefinition to its *mapping.Table. A view is a value, so it cannot remember its table.
var searchedTables sync.Map

// tableDefinition has everything that [untypedView.table] depends on.
type tableDefinition struct {
	schema, name, lists      string
	version                  int
	row                      reflect.Type
	global, followsAggregate bool
}

// tableToRead returns the view's table, which the caller must not change. A table with the expression for words is slow
// to build, so it is built once.
func (v *untypedView) tableToRead() (*mapping.Table, error) {
	if len(v.search) == 0 {
		return v.table()
	}
	key := tableDefinition{v.schema, v.name, fmt.Sprintf("%q%q", v.search, v.indexes), v.version, v.rowType(), v.global, v.followsAggregate()}
	if t, ok := searchedTables.Load(key); ok {
		return t.(*mapping.Table), nil
	}
	t, err := v.table()
	if err == nil {
		searchedTables.Store(key, t)
	}
	return t, err
}

// statement is a statement of a [Query]. Its first column is never NULL.
type statement struct {
	sql  func(t *mapping.Table, guard string) string
	args []any
	plan mapping.TextPlan
}

// query runs s on the version that serves the read, and plans it as its text needs.
func (r *reader) query(ctx context.Context, s statement, read func(pgx.Rows) error) error {
	if done, err := r.searchIfReady(ctx, s, read); done {
		return err
	}
	if _, err := r.locate(ctx, nil); err != nil {
		return err
	}
	sql, args := r.scope.Restrict(r.from.Quoted, s.sql(r.from, r.guard()), s.args)
	if s.plan == mapping.NoText {
		return query(ctx, r.db, read, sql, args...)
	}
	return r.search(ctx, s.plan, read, sql, args)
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

// searchIfReady saves the round trip of [reader.locate] in the usual case: one statement checks that the reader's own
// version is ready, and searches it. done is false if the caller must choose the table. It tries only on a pool, because
// a missing table or privilege would abort a transaction.
func (r *reader) searchIfReady(ctx context.Context, s statement, read func(pgx.Rows) error) (done bool, err error) {
	if _, pooled := r.db.(*pgxpool.Pool); !pooled || s.plan == mapping.NoText || r.from != nil {
		return false, nil
	}
	if _, failed := inaccessible.Load(r.own.Quoted); failed {
		return false, nil
	}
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
	if !done && (pgsql.IsMissing(err) || pgsql.Is(err, pgsql.InsufficientPrivilege)) {
		inaccessible.Store(r.own.Quoted, true)
		return false, nil
	}
	return done || err != nil, err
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
