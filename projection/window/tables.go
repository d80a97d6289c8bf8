package window

import (
	"context"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/projection/mapping"
	"github.com/daybook-go/daybook/internal/projection/versions"
	"github.com/daybook-go/daybook/internal/projection/wire"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/tenantsql"
	"github.com/daybook-go/daybook/internal/worker/consumer"
	"github.com/daybook-go/daybook/projection"
)

const lateSuffix, clockTable = "_late", versions.WindowClock

// endOfTime is after the end of every window.
var endOfTime = time.Date(20000, 1, 1, 0, 0, 0, 0, time.UTC)

const (
	indexSQL = `CREATE INDEX ON {table} (window_end, key, window_start) WHERE window_status = 'open'`
	clockSQL = `CREATE TABLE %s (one boolean PRIMARY KEY DEFAULT true, state jsonb NOT NULL)`

	rangeClauses = ` WHERE x.key = $1 AND x.window_start >= $2 AND x.window_start < $3 ORDER BY x.window_start`

	useIndexesSQL = `SELECT ` + pgsql.IndexScansSQL

	loadFixedSQL = `
SELECT {columns} FROM unnest($1::text[], $2::timestamptz[]) u(k, t),
       LATERAL (SELECT * FROM {table} x WHERE {own} x.key = u.k AND x.window_start = u.t LIMIT 1) x`
	// An event overlaps at most two sessions.
	loadSessionsSQL = `
SELECT DISTINCT ON (x.key, x.window_start) {columns} FROM unnest($1::text[], $2::timestamptz[]) u(k, t),
       LATERAL (SELECT * FROM {table} x WHERE {own} x.key = u.k AND x.window_start < u.t ORDER BY x.window_start DESC LIMIT 2) x`

	// No open window ends at or before the previous watermark, $1. That bound skips dead index entries.
	markSQL = `
UPDATE {table} x SET window_firings = window_firings + 1, window_status = CASE window_firings WHEN 0 THEN 'final' ELSE 'corrected' END
 WHERE {own} window_status = 'open' AND window_end > $1 AND window_end <= $2`
	dueSQL = `
SELECT {columns} FROM {table} x
 WHERE {own} x.window_status = 'open' AND (x.window_end, x.key, x.window_start) > ($1, $2, $3) AND x.window_end <= $4
   AND x.key <> ALL ($6::text[])
 ORDER BY x.window_end, x.key, x.window_start LIMIT $5`
)

// expand completes sql for t. With tenants, {own} selects the one in an additional, last argument.
func expand(sql string, t *mapping.Table, tenants bool) string {
	own := ""
	for n := 1; tenants && own == ""; n++ {
		if arg := fmt.Sprint("$", n); !strings.Contains(sql, arg) {
			own = "x.tenant = " + arg + " AND"
		}
	}
	return strings.NewReplacer("{table}", t.Quoted, "{columns}", t.SelectList, "{own}", own).Replace(sql)
}

// setup creates the tables of a build, whose schema is first in the search path.
func (v *View[S]) setup(ctx context.Context, tx pgx.Tx) error {
	var schema string
	if err := tx.QueryRow(ctx, "SELECT current_schema()").Scan(&schema); err != nil {
		return err
	}
	rows := v.rows.in(schema)
	script := []string{rows.CreateSQL, expand(indexSQL, rows, false), v.late.in(schema).CreateSQL, fmt.Sprintf(clockSQL, pgsql.Quote(schema, clockTable))}
	tenants, err := tenantsql.HasTenants(ctx, tx, v.ConsumerRef().Store)
	if tenants {
		script, err = v.tenantScript(schema)
	}
	if err == nil {
		_, err = tx.Exec(ctx, strings.Join(script, ";"))
	}
	return err
}

// table stores structs of type R, whose first two fields are the primary key.
type table[R any] struct {
	*mapping.Table
	value *mapping.Columns // of the field Value, relative to that field; a pointer, so that a View is comparable
}

func newTable[R any](name string) (table[R], error) {
	t, value, err := mapping.NewStructTable(name, reflect.TypeFor[R](), 2)
	return table[R]{t, &value}, err
}

// in returns the SQL for the table in a schema.
func (t table[R]) in(schema string) *mapping.Table { return t.At(schema, t.Name) }

// shape lists the columns and the fields of jsonb columns.
func (t table[R]) shape() []string {
	return append([]string{t.Fingerprint}, slices.Sorted(slices.Values(t.Fields()))...)
}

// settler returns a function for one row that converts its Value to the form that the table would return.
func (t table[R]) settler() func(value reflect.Value) error {
	var docs []wire.DocNode // by column; the state of the documents between calls
	if slices.ContainsFunc(*t.value, func(c mapping.Column) bool { return c.IsDocument() }) {
		docs = make([]wire.DocNode, len(*t.value))
	}
	return func(value reflect.Value) error {
		for i := range *t.value {
			var doc *wire.DocNode
			if docs != nil {
				doc = &docs[i]
			}
			if err := (*t.value)[i].NormalizeIn(value, doc); err != nil {
				return err
			}
		}
		return nil
	}
}

// scan decodes rows and passes them to each, until each returns false.
func (t table[R]) scan(rows pgx.Rows, each func(R, []wire.Cell) bool) error {
	var row R
	columns, dst := t.Columns(), reflect.ValueOf(&row).Elem()
	cells, targets := columns.Cells()
	decode := func() (err error) {
		defer consumer.Recover(&err, "projection: reading a row of ", t.Name)
		if err := rows.Scan(targets...); err != nil {
			return err
		}
		dst.SetZero()
		return columns.Restore(cells, dst)
	}
	for rows.Next() {
		if err := decode(); err != nil || !each(row, cells) {
			return err
		}
	}
	return rows.Err()
}

// into returns a function that replaces the contents of dst with the result of a query.
func (t table[R]) into(dst *[]R) func(pgx.Rows) error {
	return func(rows pgx.Rows) error {
		*dst = nil
		return t.scan(rows, func(row R, _ []wire.Cell) bool {
			*dst = append(*dst, row)
			return true
		})
	}
}

// write queues the statements that delete removed and store put.
func (t table[R]) write(b *pgx.Batch, to *mapping.Table, tenant string, put, removed []R) (err error) {
	defer consumer.Recover(&err, "projection: encoding a row of ", t.Name)
	queue := func(sql string, columns mapping.Columns, rows []R) error {
		if len(rows) == 0 {
			return nil
		}
		args, _, err := columns.Args(len(rows), reflect.ValueOf(rows).Index)
		if err == nil && to.PerTenant() {
			var first []any
			key := reflect.ValueOf(&struct{ Tenant string }{tenant}).Elem()
			first, _, err = to.Keys[:1].Args(len(rows), func(int) reflect.Value { return key })
			args = append(first, args...)
		}
		if err == nil {
			b.Queue(sql, args...)
		}
		return err
	}
	if err := queue(to.RemoveSQL, t.Keys, removed); err != nil {
		return err
	}
	return queue(to.UpsertSQL, t.Columns(), put)
}

// find returns one page of rows, and the cursor of the next page.
func (t table[R]) find(ctx context.Context, r versionReader, db projection.Querier, q projection.Query, opts []projection.ReadOption) (page []R, next string, err error) {
	page = []R{}
	err = r.Read(ctx, db, opts, func(db projection.Querier, schema, guard string, scope mapping.Scope) (bool, error) {
		s, err := mapping.NewSearch(t.Table, mapping.Query(q))
		if err != nil {
			return false, err
		}
		table := t.in(schema)
		rows, err := queryIn(ctx, db, scope, table, s.SQL(table, guard), s.Args...)
		if err != nil {
			return false, err
		}
		defer rows.Close()
		var cursor string
		err = t.scan(rows, func(row R, cells []wire.Cell) bool {
			if len(page) == s.Limit {
				next = cursor
			} else if page = append(page, row); len(page) == s.Limit {
				cursor = s.Cursor(cells)
			}
			return true
		})
		return len(page) > 0, err
	})
	if err != nil {
		return nil, "", err
	}
	return page, next, nil
}

// total runs the count or sum that define returns, and returns the number of its rows.
func (t table[R]) total(ctx context.Context, r versionReader, db projection.Querier, opts []projection.ReadOption, define func(*mapping.Table) (*mapping.Total, error)) (int64, error) {
	var total *mapping.Total
	err := r.Read(ctx, db, opts, func(db projection.Querier, schema, guard string, scope mapping.Scope) (_ bool, err error) {
		total, err = define(t.Table)
		if err != nil {
			return false, err
		}
		table := t.in(schema)
		rows, err := queryIn(ctx, db, scope, table, total.SQL(table, guard), total.Args...)
		if err != nil {
			return false, err
		}
		err = total.Scan(rows)
		return err == nil && total.Rows > 0, err
	})
	if err != nil {
		return 0, err
	}
	total.Store()
	return total.Rows, nil
}
