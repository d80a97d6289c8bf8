package timers

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/store/pgsql"
)

func hasTenant(t Timer) bool { return t.Tenant != "" }

// Park hides the claimed timers whose tenant is paused, and returns the others. The next change of the tenant's state makes
// them visible again. A draining tenant counts as paused only with activeOnly. In a transaction, call Park before locking
// any timer.
func Park(ctx context.Context, db DB, schema string, activeOnly bool, due []Timer) ([]Timer, error) {
	if !slices.ContainsFunc(due, hasTenant) {
		return due, nil
	}
	k, tenants := keyColumnsOf(due), make([]string, len(due))
	for i, t := range due {
		tenants[i] = t.Tenant
	}
	var paused []string
	b := &pgx.Batch{}
	b.Queue(forceIndexSQL)
	b.Queue(pgsql.Expand(parkSQL, schema), k.queues, k.names, k.ids, k.tokens, tenants, activeOnly).QueryRow(func(row pgx.Row) error { return row.Scan(&paused) })
	if err := pgsql.ReadCommitted(db).SendBatch(ctx, b).Close(); err != nil {
		return nil, fmt.Errorf("timers: check tenants: %w", err)
	}
	return slices.DeleteFunc(slices.Clone(due), func(t Timer) bool { return slices.Contains(paused, t.Tenant) }), nil
}

// parkSQL locks the paused tenants, so that the trigger resume_tenant_timers cannot miss a timer. The trigger has the
// same interval.
const parkSQL = `
WITH paused AS MATERIALIZED (
  SELECT n.name FROM {schema}.tenants n WHERE n.name = ANY ($5::text[]) AND n.state <> 'active' AND ($6 OR n.state <> 'draining') FOR SHARE),
mine AS MATERIALIZED (
  SELECT t.queue, t.name FROM unnest($1::text[], $2::text[], $3::bigint[], $4::bigint[], $5::text[]) AS k(queue, name, id, token, tenant)
    JOIN {schema}.timers t ON t.queue = k.queue AND t.name = k.name AND t.id = k.id AND t.token = k.token
   WHERE k.tenant = ANY (ARRAY(SELECT name FROM paused)) FOR UPDATE OF t SKIP LOCKED),
parked AS (
  UPDATE {schema}.timers t SET visible_at = t.due_at + interval '2365200 hours', token = t.token + 1, owner = ''
    FROM mine WHERE t.queue = mine.queue AND t.name = mine.name)
SELECT ARRAY(SELECT name FROM paused)`

// A rotation claims at most 1/rotationShare of a batch for one tenant, and takes at most 1/rotationRatio of the time.
const rotationShare, rotationRatio = 16, 10

// rotation shares a runner between tenants while timers are due faster than it fires them. Between two claims in order
// of time, it claims a few timers of each tenant in turn, which fire first.
type rotation struct {
	after string    // the last tenant that was served
	next  time.Time // the earliest time of the next claim
}

// rotate makes one claim for o. It ignores errors, because the next ordinary claim reports them.
func (r *Runner) rotate(s *session, o *rotation, limit int) {
	began := time.Now()
	list, _ := r.claim(s, limit, scanStart{afterTenant: &o.after})
	o.after, o.next = "", began.Add(scanPause(time.Since(began), rotationRatio))
	if len(list) == limit {
		for _, t := range list {
			o.after = max(o.after, t.Tenant)
		}
	}
}

const rotateSQL = `
WITH n AS MATERIALIZED (SELECT coalesce($2::timestamptz, clock_timestamp()) AS now),
due AS MATERIALIZED (
  SELECT d.* FROM (SELECT name FROM {schema}.tenants WHERE name > $7 ORDER BY name OFFSET 0) o, LATERAL (
    SELECT ctid, id, visible_at, owner NOT IN ('', $5::text) AS taken_over FROM {schema}.timers
     WHERE tenant = o.name AND tenant <> '' AND queue = $1 AND visible_at <= (SELECT now FROM n)
     ORDER BY visible_at LIMIT $3::int FOR UPDATE SKIP LOCKED) d
   LIMIT $4::int),` + leaseDueSQL
