package mover

import (
	"bytes"
	"context"
	"encoding/hex"
	"encoding/json"
	"maps"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/control"
	"github.com/daybook-go/daybook/internal/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/pg/pgsql"
	"github.com/daybook-go/daybook/internal/pg/tenantsql"
	"github.com/daybook-go/daybook/internal/privacy/keyring"
	"github.com/daybook-go/daybook/internal/versions"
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

	erasuresSQL = `
SELECT 'erasures', to_jsonb(e) || '{"number": 0, "projections": [], "readers": []}' || jsonb_build_object('outside', ` + versions.ToCarrySQL + `)
  FROM {schema}.erasures e WHERE ` + ownErasureSQL
	streamsSQL = `
SELECT 'streams', to_jsonb(s) FROM {schema}.tenant_ranges($1) r,
       LATERAL (SELECT * FROM {schema}.streams WHERE stream_id >= r.lo AND stream_id < r.hi AND (closed OR truncated_before > 0) OFFSET 0) s`
	deletedStreamsSQL = streamsSQL + ` WHERE {schema}.is_deleted(s.stream_id)`
	outcomesSQL       = `SELECT 'outcomes', to_jsonb(o) FROM {schema}.outcomes o WHERE ` + ownScopeSQL
	operationsSQL     = `SELECT 'operations', to_jsonb(o) || '{"token": ""}' FROM {schema}.operations o WHERE ` + ownScopeSQL
	sagasSQL          = `SELECT r ->> 'table', r -> 'row' FROM {schema}.export_tenant_sagas($1) r`

	pausedSchedulesSQL = sagasSQL + ` WHERE r ->> 'table' = 'schedules' AND r #>> '{row,tenant}' = '' AND r #>> '{row,held_slot}' IS NOT NULL`
)

func (c *copier) copyRows(ctx context.Context, queries ...string) error {
	var batch []row
	var table string
	var data []byte
	var size int
	tx, err := c.from.Pool.BeginTx(ctx, pgsql.SnapshotTx())
	if err != nil {
		return err
	}
	defer tx.Rollback(ctx)
	if _, err := tx.Exec(ctx, `SET LOCAL bytea_output = hex`); err != nil {
		return err
	}
	rows, _ := tx.Query(ctx, c.from.sql(strings.Join(queries, " UNION ALL ")), c.from.Tenant)
	_, err = pgx.ForEachRow(rows, []any{&table, &data}, func() (err error) {
		r, decoder := row{Table: table}, json.NewDecoder(bytes.NewReader(data))
		decoder.UseNumber()
		if err := decoder.Decode(&r.Columns); err != nil {
			return err
		} else if c.adopts() {
			batch = append(batch, r.inTenant(c.to.Tenant)...)
		} else {
			batch = append(batch, r)
		}
		if size += len(data); size >= batchBytes {
			err, batch, size = c.store(ctx, batch), nil, 0
		}
		return err
	})
	if err != nil || batch == nil {
		return err
	}
	return c.store(ctx, batch)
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

// bytea is a value that PostgreSQL reads from JSON as its type of that name.
type bytea []byte

func (b bytea) MarshalText() ([]byte, error) { return hex.AppendEncode([]byte(`\x`), b), nil }

// store encrypts the personal values of rows with the target's keys, and stores the rows.
func (c *copier) store(ctx context.Context, rows []row) error {
	var values []*[]byte
	for _, r := range rows {
		for _, column := range [...]string{"request", "result", "data"} {
			if digits, found := strings.CutPrefix(r.text(column), `\x`); found {
				value, err := hex.DecodeString(digits)
				if err != nil {
					return err
				}
				r.Columns[column], values = (*bytea)(&value), append(values, &value)
			}
		}
	}
	if err := c.keys.Reseal(ctx, c.to.Pool, c.to.Schema, c.to.Tenant, values...); err != nil {
		return err
	}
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
