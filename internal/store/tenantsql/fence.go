package tenantsql

import (
	"context"
	"encoding/json"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// Fence says why a shard must not serve, move or remove its copy of a tenant. It is stored. The state of a fenced tenant
// is [tenancy.Leaving] or [tenancy.Arriving].
type Fence string

// The fences of a copy.
const (
	Unfenced Fence = ""
	Held     Fence = "held"     // the shard has lost commits, and the other shards have not shown that the copy is the newest
	Outdated Fence = "outdated" // another shard had a newer copy
)

// Copy is a tenant on one shard.
type Copy struct {
	Tenant string
	State  tenancy.State // without the effect of the fence
	Fence  Fence
	Copied int64 // the number of the move that brought the tenant or took it away, or 0
	Mover  int64 // the number of the latest call that has begun or continued a move
}

// CopiesSQL selects the known tenants among an array of names as a JSON array of [Copy], or NULL. If an older schema
// lacks the columns of the fence, their names refer to the outer query: shards are also asked before a migration.
func CopiesSQL(names string) string {
	return `(SELECT (SELECT json_agg(json_build_object('Tenant', t.name, 'State', coalesce(nullif(fenced_state, ''), t.state), 'Fence', fence,
                                             'Copied', coalesce(m.copied, 0), 'Mover', coalesce(m.mover, 0)))
             FROM {schema}.tenants t LEFT JOIN {schema}.tenant_moves m ON m.tenant = t.name WHERE t.name = ANY (` + names + `))
     FROM (SELECT '' AS fence, '' AS fenced_state) older)`
}

// Queries for the names of the tenants that are held, and of those that a move has brought or is bringing.
const (
	HeldSQL    = `SELECT name FROM {schema}.tenants WHERE state <> 'active' AND fence = 'held'`
	ArrivedSQL = `
SELECT t.name FROM {schema}.tenant_moves m JOIN {schema}.tenants t ON t.name = m.tenant WHERE t.state = 'arriving' OR m.copied > 0 AND t.state <> 'left'`
)

// Fenced returns the held copies. If tenant is not empty, it returns only that tenant's, and also if it is outdated.
func (t Table) Fenced(ctx context.Context, tenant string) (copies []Copy, _ error) {
	names := `ARRAY(SELECT name FROM {schema}.tenants WHERE CASE $1::text WHEN '' THEN fence = 'held' ELSE name = $1 AND fence <> '' END)`
	err := t.DB.QueryRow(ctx, t.sql(`SELECT `+CopiesSQL(names)), tenant).Scan(&copies)
	return copies, pgsql.MarkOwn(err)
}

// unchangedSQL is true for a row t that is still as one of the copies in $1 describes it.
const unchangedSQL = `
  FROM json_to_recordset($1::text::json) c("Tenant" text, "State" text, "Fence" text, "Copied" bigint)
 WHERE t.name = c."Tenant" AND coalesce(nullif(t.fenced_state, ''), t.state) = c."State" AND t.fence = c."Fence"
   AND coalesce((SELECT m.copied FROM {schema}.tenant_moves m WHERE m.tenant = t.name), 0) = c."Copied"`

// SetFence gives copies a fence, or removes theirs. It skips a copy that has changed since it was read, and returns the
// number of the others. Processes may serve reads until [Table.Settle] has returned.
func (t Table) SetFence(ctx context.Context, fence Fence, copies ...Copy) (int64, error) {
	return t.changeCopies(ctx, copies, `
UPDATE {schema}.tenants t
   SET fence = $2, fenced_state = CASE $2 WHEN '' THEN '' ELSE c."State" END, since = clock_timestamp(),
       state = CASE WHEN $2 = '' OR c."State" = 'arriving' THEN c."State" ELSE 'leaving' END`+unchangedSQL, string(fence))
}

// Serve removes the fence of a copy, and ends its move on this shard. It reports false if the copy has changed since it
// was read.
func (t Table) Serve(ctx context.Context, c Copy) (bool, error) {
	n, err := t.changeCopies(ctx, []Copy{c}, `
UPDATE {schema}.tenants t
   SET fence = '', fenced_state = '', since = clock_timestamp(),
       state = CASE WHEN c."State" IN ('active', 'suspended') THEN c."State"
                    ELSE coalesce((SELECT m.resumes_as FROM {schema}.tenant_moves m WHERE m.tenant = t.name), 'active') END`+unchangedSQL)
	return n > 0, err
}

// Abandon takes a fenced copy to the state [tenancy.Left]. It reports false if the copy has changed since it was read.
func (t Table) Abandon(ctx context.Context, c Copy) (bool, error) {
	n, err := t.changeCopies(ctx, []Copy{c}, `
UPDATE {schema}.tenants t SET fence = '', fenced_state = '', state = 'left', since = clock_timestamp()`+unchangedSQL+` AND t.fence <> ''`)
	return n > 0, err
}

func (t Table) changeCopies(ctx context.Context, copies []Copy, sql string, more ...any) (int64, error) {
	list, err := json.Marshal(copies)
	if err != nil {
		return 0, err
	}
	tag, err := pgsql.Maintenance(t.DB).Exec(ctx, t.sql(sql), append([]any{string(list)}, more...)...)
	return tag.RowsAffected(), pgsql.MarkOwn(err)
}

// Lack describes the writes that one copy of a tenant has and another lacks.
type Lack struct {
	Count int
	// Examples describes the first few. They name streams and commands, but no subjects of erasures.
	Examples []string
}

// Lacks returns the writes of a tenant that from has and t lacks. With eventsOnly, it compares nothing but the streams'
// last events. It holds a connection of from while it uses t.DB.
func (t Table) Lacks(ctx context.Context, from pgsql.Beginner, tenant string, eventsOnly bool) (lack Lack, _ error) {
	const examples = 5
	note := func(writes string) error {
		var kind, name string
		rows, _ := pgsql.Maintenance(t.DB).Query(ctx, t.sql(`SELECT kind, name FROM {schema}.lacked_writes($1, $2::text::jsonb)`), tenant, writes)
		_, err := pgx.ForEachRow(rows, []any{&kind, &name}, func() error {
			if lack.Count++; lack.Count <= examples {
				lack.Examples = append(lack.Examples, describeWrite(kind, name))
			}
			return nil
		})
		return err
	}
	read := pgsql.Tables(t.Schema, "events", "streams", "erasures", "operations", "outbox", "queued_commands", "saga_commands", "segments")
	err := pgsql.Transact(ctx, from, pgsql.SnapshotTxOf(read...), func(tx pgx.Tx) error {
		var writes string
		rows, _ := tx.Query(ctx, t.sql(`
SELECT json_agg(w)::text FROM (SELECT kind, name, version, id, row_number() OVER () / 1000 AS page FROM {schema}.tenant_writes($1) WHERE kind = 'event' OR NOT $2) w
 GROUP BY w.page ORDER BY w.page`), tenant, eventsOnly)
		_, err := pgx.ForEachRow(rows, []any{&writes}, func() error { return note(writes) })
		return err
	})
	return lack, pgsql.MarkOwn(err)
}

func describeWrite(kind, name string) string {
	switch kind {
	case "event":
		return fmt.Sprintf("events of stream %q", name)
	case "closed":
		return fmt.Sprintf("the closing of stream %q", name)
	case "command":
		return "the queued command " + name
	}
	return "an erasure"
}
