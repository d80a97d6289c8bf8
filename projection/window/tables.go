package window

import (
	"context"
	"fmt"
	"reflect"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/pg/pgsql"
	"github.com/daybook-go/daybook/internal/versions"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/projection/internal/extension"
)

const lateSuffix, clockTable = "_late", versions.WindowClock

// endOfTime is after the end of every window.
var endOfTime = time.Date(20000, 1, 1, 0, 0, 0, 0, time.UTC)

const (
	indexSQL = `CREATE INDEX ON {table} (window_end, key, window_start) WHERE window_status = 'open'`
	clockSQL = `CREATE TABLE %s (one boolean PRIMARY KEY DEFAULT true, state jsonb NOT NULL)`
	rangeSQL = `SELECT {columns} FROM {table} x WHERE x.key = $1 AND x.window_start >= $2 AND x.window_start < $3 ORDER BY x.window_start`

	// A plan that was cached while a table was small would keep scanning it.
	useIndexesSQL = `SELECT set_config('enable_seqscan', 'off', true), set_config('jit', 'off', true)`

	loadFixedSQL = `
SELECT {columns} FROM unnest($1::text[], $2::timestamptz[]) u(k, t),
       LATERAL (SELECT * FROM {table} x WHERE x.key = u.k AND x.window_start = u.t LIMIT 1) x`
	// An event overlaps at most two sessions.
	loadSessionsSQL = `
SELECT DISTINCT ON (x.key, x.window_start) {columns} FROM unnest($1::text[], $2::timestamptz[]) u(k, t),
       LATERAL (SELECT * FROM {table} x WHERE x.key = u.k AND x.window_start < u.t ORDER BY x.window_start DESC LIMIT 2) x`

	// No open window ends at or before the previous watermark, $1. That bound skips dead index entries.
	markSQL = `
UPDATE {table} SET window_firings = window_firings + 1, window_status = CASE window_firings WHEN 0 THEN 'final' ELSE 'corrected' END
 WHERE window_status = 'open' AND window_end > $1 AND window_end <= $2`
	dueSQL = `
SELECT {columns} FROM {table} x
 WHERE x.window_status = 'open' AND (x.window_end, x.key, x.window_start) > ($1, $2, $3) AND x.window_end <= $4
   AND x.key <> ALL ($6::text[])
 ORDER BY x.window_end, x.key, x.window_start LIMIT $5`
)

func expand(sql string, s extension.Statements) string {
	return strings.NewReplacer("{table}", s.Name, "{columns}", s.Columns).Replace(sql)
}

// setup creates the tables of a build, whose schema is first in the search path.
func (v *View[S]) setup(ctx context.Context, tx pgx.Tx) error {
	var schema string
	if err := tx.QueryRow(ctx, "SELECT current_schema()").Scan(&schema); err != nil {
		return err
	}
	rows := v.rows.In(schema)
	script := []string{rows.Create, expand(indexSQL, rows), v.late.In(schema).Create, fmt.Sprintf(clockSQL, pgsql.Quote(schema, clockTable))}
	_, err := tx.Exec(ctx, strings.Join(script, ";"))
	return err
}

// table stores structs of type R, whose first two fields are the primary key.
type table[R any] struct{ mapping }

// mapping converts between structs and table rows. [projection.NewExtensionTable] returns one.
type mapping interface {
	Shape() []string
	In(schema string) extension.Statements
	Args(slice reflect.Value, keysOnly bool) ([]any, error)
	Scan(rows pgx.Rows, dst reflect.Value, each func() bool) error
	Find(ctx context.Context, db projection.Querier, schema string, q projection.Query, dst reflect.Value) (next string, err error)
	Same(a, b reflect.Value) bool
	Settler() func(value reflect.Value) error
}

func newTable[R any](name string) (table[R], error) {
	t, err := projection.NewExtensionTable(name, reflect.TypeFor[R](), 2)
	if err != nil {
		return table[R]{}, err
	}
	return table[R]{t}, nil
}

func (t table[R]) scan(rows pgx.Rows, each func(R) bool) error {
	var row R
	return t.Scan(rows, reflect.ValueOf(&row).Elem(), func() bool { return each(row) })
}

// into returns a function that replaces the contents of dst with the result of a query.
func (t table[R]) into(dst *[]R) func(pgx.Rows) error {
	return func(rows pgx.Rows) error {
		*dst = nil
		return t.scan(rows, func(row R) bool {
			*dst = append(*dst, row)
			return true
		})
	}
}

// write queues the statements that delete removed and store put.
func (t table[R]) write(b *pgx.Batch, s extension.Statements, put, removed []R) error {
	queue := func(sql string, rows []R, keysOnly bool) error {
		if len(rows) == 0 {
			return nil
		}
		args, err := t.Args(reflect.ValueOf(rows), keysOnly)
		if err == nil {
			b.Queue(sql, args...)
		}
		return err
	}
	if err := queue(s.Remove, removed, true); err != nil {
		return err
	}
	return queue(s.Upsert, put, false)
}

func (t table[R]) find(ctx context.Context, r versionReader, db projection.Querier, q projection.Query, opts []projection.ReadOption) (rows []R, next string, err error) {
	rows = []R{}
	err = r.Read(ctx, db, opts, func(schema string) (err error) {
		next, err = t.Find(ctx, db, schema, q, reflect.ValueOf(&rows).Elem())
		return err
	})
	if err != nil {
		return nil, "", err
	}
	return rows, next, nil
}
