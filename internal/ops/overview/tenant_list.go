package overview

import (
	"cmp"
	"context"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/command/dispatch/commandadmin"
	"github.com/daybook-go/daybook/internal/store/bulk"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/parking"
	"github.com/daybook-go/daybook/internal/worker/progress"
)

// TenantKey orders the list of tenants. Rank is 1 for those with dead letters, failed commands or waiting events, 2 for
// those that move or are not served, 3 for those with queued commands, 4 for idle ones, and 5 for deleted ones.
type TenantKey struct {
	Rank        int
	Name, Shard string
}

// Compare returns the order of two keys.
func (k TenantKey) Compare(o TenantKey) int {
	return cmp.Or(cmp.Compare(k.Rank, o.Rank), cmp.Compare(k.Name, o.Name), cmp.Compare(k.Shard, o.Shard))
}

// Tenant is a tenant on one store, with its backlog.
type Tenant struct {
	TenantKey
	State tenancy.State
	Since time.Time
	// Commands counts the unfinished queued commands, and DeadLetters the open ones.
	Commands, FailedCommands, DeadLetters int64
	// Events is the number of events that wait in the consumer in which the tenant is furthest behind.
	Events int64
}

// TenantQuery selects a page of tenants.
type TenantQuery struct {
	// Contains is a part of the name, in any case.
	Contains string
	After    TenantKey
	Limit    int
}

// ListTenants returns the tenants of a store that have not left it, by their keys. shard is the store's name, or "". It
// reads every unfinished command.
func ListTenants(ctx context.Context, pool *pgxpool.Pool, schema, shard string, q TenantQuery) (list []Tenant, _ error) {
	err := bulk.Tx{ReadOnly: true, LockTimeout: lockTimeout}.Run(ctx, pool, func(tx pgx.Tx) error {
		backlogs, err := progress.TenantBacklogs(ctx, tx, schema, "")
		if err != nil {
			return err
		}
		var behind []string
		var events []int64
		for _, b := range backlogs {
			behind = append(behind, b.Tenant)
			events = append(events, b.Events)
		}
		if _, err := tx.Exec(ctx, `SELECT set_config('enable_nestloop', 'off', true), `+pgsql.SeqScansSQL); err != nil {
			return err
		}
		rows, _ := tx.Query(ctx, pgsql.Expand(listTenantsSQL, schema), q.Contains, q.After.Rank, q.After.Name, shard > q.After.Shard, q.Limit, behind, events)
		list, err = pgx.CollectRows(rows, func(row pgx.CollectableRow) (Tenant, error) {
			t := Tenant{TenantKey: TenantKey{Shard: shard}}
			err := row.Scan(&t.Rank, &t.Name, &t.State, &t.Since, &t.Commands, &t.FailedCommands, &t.DeadLetters, &t.Events)
			return t, err
		})
		return err
	})
	return list, err
}

var listTenantsSQL = `
WITH backlog AS MATERIALIZED (
  SELECT p.tenant, sum(p.commands)::bigint AS commands, sum(p.failed)::bigint AS failed, sum(p.letters)::bigint AS letters, max(p.events) AS events FROM (
    SELECT c.tenant, c.unfinished, c.failed, 0::bigint, 0::bigint FROM (` + commandadmin.ByTenantSQL + `) c
    UNION ALL SELECT l.tenant, 0, 0, count(*), 0 FROM (` + parking.OpenSQL + `) l GROUP BY l.tenant
    UNION ALL SELECT b.tenant, 0, 0, 0, b.events FROM unnest($6::text[], $7::bigint[]) b (tenant, events)
  ) p (tenant, commands, failed, letters, events) GROUP BY p.tenant)
SELECT * FROM (
  SELECT CASE WHEN t.state = 'deleted' THEN 5 WHEN b.failed + b.letters + b.events > 0 THEN 1 WHEN t.state <> 'active' OR m.copying > 0 THEN 2
              WHEN b.commands > 0 THEN 3 ELSE 4 END AS rank, t.name, coalesce(nullif(t.fence, ''), t.state), t.since,
         coalesce(b.commands, 0), coalesce(b.failed, 0), coalesce(b.letters, 0), coalesce(b.events, 0)
    FROM {schema}.tenants t LEFT JOIN backlog b ON b.tenant = t.name LEFT JOIN {schema}.tenant_moves m ON m.tenant = t.name
   WHERE t.state <> 'left' AND strpos(lower(t.name), lower($1::text)) > 0) r
 WHERE (r.rank, r.name, $4::boolean) > ($2::int, $3::text, false) ORDER BY r.rank, r.name LIMIT $5::int`
