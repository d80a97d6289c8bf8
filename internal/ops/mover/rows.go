package mover

import (
	"bytes"
	"context"
	"encoding/json"
	"maps"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/base/control"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/privacy/keyring"
	"github.com/daybook-go/daybook/internal/projection/versions"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/schema"
	"github.com/daybook-go/daybook/internal/store/tenantsql"
)

// batchBytes limits the rows of one transaction.
const batchBytes = 256 << 10

// row is a row of any table, as the SQL function import_tenant_rows takes it.
type row struct {
	Table   string         `json:"table"`
	Columns map[string]any `json:"row"`
}

// These queries select the rows of tenant $1, without the values that have a meaning only in the source.
var (
	ownErasureSQL = `$1 IN ('', CASE WHEN ` + control.IsDeletionSQL + ` THEN {schema}.tenant_of(e.subject) ELSE ` + tenantsql.OwnerSQL("e.subject") + ` END)`
	ownScopeSQL   = `($1 = '' OR ` + tenantsql.InRangeSQL("$1", "o.scope") + `)`

	// Without statistics_kept, an erasure may have missed rows that move with it, so the target has to revisit it.
	erasuresSQL = `
SELECT 'erasures', to_jsonb(e) || '{"number": 0, "projections": [], "readers": []}'
    || CASE WHEN to_jsonb(e) ->> 'statistics_kept' IS NULL THEN '{}' ELSE '{"statistics_due": [], "statistics_kept": []}' END::jsonb
    || jsonb_build_object('outside', ` + versions.ToCarrySQL + `)
  FROM {schema}.erasures e WHERE ` + ownErasureSQL
	streamsSQL = `
SELECT 'streams', to_jsonb(s) FROM {schema}.tenant_ranges($1) r,
       LATERAL (SELECT * FROM {schema}.streams WHERE stream_id >= r.lo AND stream_id < r.hi AND (closed OR truncated_before > 0) OFFSET 0) s`
	deletedStreamsSQL = streamsSQL + ` WHERE {schema}.is_deleted(s.stream_id)`
	outcomesSQL       = `SELECT 'outcomes', to_jsonb(o) FROM {schema}.outcomes o WHERE ` + ownScopeSQL

	pausedSchedulesSQL = `
SELECT r ->> 'table', r -> 'row' FROM {schema}.export_tenant_sagas($1) r
 WHERE r ->> 'table' = 'schedules' AND r #>> '{row,tenant}' = '' AND r #>> '{row,held_slot}' IS NOT NULL`
)

// copyRows copies the rows that the queries select. It keeps a row that the target already has.
func (c *copier) copyRows(ctx context.Context, queries ...string) error {
	return c.inSnapshot(ctx, func(source pgx.Tx) error {
		return c.export(ctx, source, func(rows []row) error { return c.store(ctx, rows) }, strings.Join(queries, " UNION ALL "), c.from.Tenant)
	})
}

// inSnapshot calls f in a read-only transaction of the source, which may read any table that a worker may.
func (c *copier) inSnapshot(ctx context.Context, f func(source pgx.Tx) error) error {
	var tables []string
	for _, t := range schema.Tables() {
		if strings.HasPrefix(string(t.Worker), "SELECT") {
			tables = append(tables, pgsql.Quote(c.from.Schema, t.Name))
		}
	}
	tx, err := c.from.Pool.BeginTx(ctx, pgsql.SnapshotTxOf(tables...))
	if err != nil {
		return err
	}
	defer tx.Rollback(ctx)
	if _, err := tx.Exec(ctx, `SELECT set_config('bytea_output', 'hex', true), `+pgsql.NoJITSQL+`, `+pgsql.CustomPlansSQL); err != nil {
		return err
	}
	return f(tx)
}

// export passes the rows of a query to store, in batches, with the values that they must have in the target.
func (c *copier) export(ctx context.Context, source pgx.Tx, store func([]row) error, query string, args ...any) error {
	var batch []row
	var table string
	var data []byte
	var size int
	flush := func() error {
		full := batch
		batch = nil
		size = 0
		if err := c.translate(ctx, full); err != nil {
			return err
		}
		return store(full)
	}
	rows, _ := source.Query(ctx, c.from.sql(query), args...)
	_, err := pgx.ForEachRow(rows, []any{&table, &data}, func() error {
		r, decoder := row{Table: table}, json.NewDecoder(bytes.NewReader(data))
		decoder.UseNumber()
		if err := decoder.Decode(&r.Columns); err != nil {
			return err
		} else if c.adopts() {
			batch = append(batch, r.inTenant(c.to.Tenant)...)
		} else {
			batch = append(batch, r)
		}
		if size += len(data); size < batchBytes {
			return nil
		}
		return flush()
	})
	if err != nil || batch == nil {
		return err
	}
	return flush()
}

func (r row) text(column string) string {
	text, _ := r.Columns[column].(string)
	return text
}

// inTenant gives the names in a row of a store without tenants their stored form.
func (r row) inTenant(tenant string) (rows []row) {
	switch subject := r.text("subject"); {
	case r.Table == "streams":
		r.Columns["stream_id"], r.Columns["partition_key"] = tenancy.Key(tenant, r.text("stream_id")), tenancy.Key(tenant, r.text("partition_key"))
	case r.Table == "erasures" && strings.HasPrefix(subject, control.DeletionPrefix):
		r.Columns["subject"] = tenancy.Key(tenant, subject)
	case r.Table == "erasures":
		r.Columns["subject"] = tenancy.Prefix(tenant, subject)
	case r.Table == "schedules":
		r.Columns["tenant"] = tenant
	case r.Table == "outcomes":
		streams, _ := r.Columns["streams"].([]any)
		for i, stream := range streams {
			streams[i] = tenancy.Key(tenant, stream.(string))
		}
		for _, scope := range tenancy.AdoptedScopes(tenant, r.text("scope")) {
			r.Columns["scope"] = scope
			rows = append(rows, row{r.Table, maps.Clone(r.Columns)})
		}
		return rows
	}
	return []row{r}
}

// importPart passes rows to the SQL function import_tenant_part. Those without a part are stored at once.
func (c *copier) importPart(ctx context.Context, part *int, rows []row) error {
	tables := map[string][]map[string]any{}
	for _, r := range rows {
		tables[r.Table] = append(tables[r.Table], r.Columns)
	}
	items, err := json.Marshal(tables)
	if err != nil {
		return err
	}
	return c.to.transact(ctx, func(tx pgx.Tx) error {
		_, err := tx.Exec(ctx, c.to.sql(`SELECT {schema}.import_tenant_part($1, $2, $3::text::jsonb)`), c.to.Tenant, part, string(items))
		return err
	})
}

// store passes rows to the SQL function import_tenant_rows, and destroys the keys of the erasures among them.
func (c *copier) store(ctx context.Context, rows []row) error {
	return c.to.transact(ctx, func(tx pgx.Tx) (err error) {
		for _, r := range rows {
			if subject := r.text("subject"); r.Table == "erasures" && !strings.HasPrefix(subject, control.DeletionPrefix) {
				if r.Columns["number"], err = keyring.Destroy(ctx, tx, c.to.Schema, subject); err != nil {
					return err
				}
			}
		}
		items, err := json.Marshal(rows)
		if err == nil {
			_, err = tx.Exec(ctx, c.to.sql(`SELECT {schema}.import_tenant_rows($1, $2::text::jsonb)`), c.to.Tenant, string(items))
		}
		return err
	})
}
