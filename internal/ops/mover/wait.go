package mover

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/backoff"
	"github.com/daybook-go/daybook/internal/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/evolution/upcast"
	"github.com/daybook-go/daybook/internal/pg/tenantsql"
)

// waitTimeout is how long the source can take to finish the tenant's work, and the target to make any progress.
const waitTimeout = time.Minute

var errTimeout = errors.New("gave up after a minute")

// await calls check until it returns no pending work. The error names the last that it returned.
func await(ctx context.Context, check func() (pending string, _ error)) error {
	poll := backoff.Exponential{Min: 10 * time.Millisecond, Max: 250 * time.Millisecond}
	for last := ""; ; poll.Sleep(ctx) {
		pending, err := check()
		if last = cmp.Or(pending, last); err != nil && ctx.Err() != nil && last != "" {
			return fmt.Errorf("waiting for unfinished work: %s: %w", last, context.Cause(ctx))
		} else if err != nil || pending == "" {
			return err
		}
	}
}

// describe joins the first texts that a query selects. Its first parameter is the tenant.
func (s *Side) describe(ctx context.Context, query string, args ...any) (string, error) {
	var texts []string
	err := s.transact(ctx, func(tx pgx.Tx) error {
		return tx.QueryRow(ctx, s.sql("SELECT ARRAY("+query+" LIMIT 5), $1::text"), append([]any{s.Tenant}, args...)...).Scan(&texts, nil)
	})
	return strings.Join(texts, "; "), err
}

// refuse returns the result of [Side.describe] as an error.
func (s *Side) refuse(ctx context.Context, query string, args ...any) error {
	text, err := s.describe(ctx, query, args...)
	if text != "" {
		return errors.New(text)
	}
	return err
}

// awaitReady finds the obstacles that need no outage to be found. It waits for the work that began before the call.
func awaitReady(ctx context.Context, from, to *Side) error {
	if from.Tenant == "" {
		if err := from.refuse(ctx, otherTenantSQL, to.Tenant); err != nil {
			return err
		}
	}
	if from.Tenant == "" || from.Store.Partitions() != to.Store.Partitions() { // the streams get other partitions
		if err := from.refuse(ctx, segmentedSQL); err != nil {
			return err
		}
	}
	var end int64
	if err := from.Pool.QueryRow(ctx, from.sql(`SELECT coalesce(max(position), 0) FROM {schema}.events`)).Scan(&end); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeoutCause(ctx, waitTimeout, errTimeout)
	defer cancel()
	return await(ctx, func() (string, error) {
		if err := cmp.Or(to.refuse(ctx, subscribedSQL), from.refuse(ctx, stuckSQL)); err != nil {
			return "", err
		} else if pending, err := from.describe(ctx, earlierWorkSQL, end); pending != "" || err != nil {
			return pending, err
		}
		return to.describe(ctx, unservedSQL)
	})
}

// drain lets the workers finish, and then stops all writes. It starts again if a late write has brought more work.
func (s *Side) drain(ctx context.Context) error {
	ctx, cancel := context.WithTimeoutCause(ctx, waitTimeout, errTimeout)
	defer cancel()
	working := tenancy.Draining
	if s.ResumesAs == tenancy.Suspended { // its queued work must not run
		working = tenancy.Suspended
	}
	workIn := func(state tenancy.State) (string, error) {
		if !s.is(state) {
			if err := s.become(ctx, state); err != nil {
				return "", err
			} else if err := (tenantsql.Table{DB: s.Pool, Schema: s.Schema}).Settle(ctx); err != nil {
				return "", err
			}
		}
		if err := s.refuse(ctx, stuckSQL); err != nil {
			return "", err
		}
		return s.describe(ctx, workSQL, int64(math.MaxInt64))
	}
	return await(ctx, func() (string, error) {
		if pending, err := workIn(working); pending != "" || err != nil {
			return pending, err
		}
		return workIn(tenancy.Leaving)
	})
}

// awaitViews waits until the active projections have applied the tenant's events, for as long as they make progress.
func (s *Side) awaitViews(ctx context.Context) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	stalled, last := time.AfterFunc(waitTimeout, func() { cancel(errTimeout) }), ""
	defer stalled.Stop()
	return await(ctx, func() (string, error) {
		pending, err := s.describe(ctx, behindSQL("false")+` UNION ALL SELECT {schema}.tenant_command_work($1)`, int64(math.MaxInt64))
		if pending != last {
			last = pending
			stalled.Reset(waitTimeout)
		}
		return pending, cmp.Or(err, s.refuse(ctx, stuckSQL+" UNION ALL "+subscribedSQL))
	})
}

// behindSQL names the active projections, and the other consumers c that meet a condition, which have yet to process an
// event of the tenant up to position $2.
func behindSQL(condition string) string {
	return `
SELECT format('%s %s is only at position %s (see ` + "`daybook status`" + `)', c.kind, c.consumer, g.floor)
  FROM {schema}.consumers c JOIN {schema}.segments g USING (consumer, version) LEFT JOIN {schema}.projection_versions v USING (consumer, version),
       LATERAL (SELECT FROM {schema}.events e WHERE e.position > g.floor AND e.position <= $2 AND $1 IN ('', e.tenant)
                   AND e.partition BETWEEN g.first_partition AND g.last_partition AND ` + upcast.SelectsSQL("coalesce(v.types, '{}')") + ` LIMIT 1) e
 WHERE c.source IN ('', 'any') AND (c.kind = 'projection' AND v.role = 'active' OR ` + condition + `)
UNION ALL
SELECT format('inline view %s has %s queued events', p.consumer, count(*))
  FROM {schema}.projection_pending p JOIN {schema}.projection_versions v USING (consumer, version) JOIN {schema}.events e USING (position)
 WHERE v.role = 'active' AND e.position <= $2 AND $1 IN ('', e.tenant) GROUP BY p.consumer`
}

var (
	// earlierWorkSQL names the erasures, and the work that the events up to position $2 have begun.
	earlierWorkSQL = `SELECT {schema}.tenant_saga_work($1, $2) UNION ALL ` + behindSQL(`c.kind = 'saga' AND c.consumer NOT LIKE '%-replies'`) + `
UNION ALL SELECT DISTINCT 'an erasure is pending (see ` + "`daybook erasure list`" + `)' FROM {schema}.erasures e WHERE e.completed_at IS NULL AND ` + ownErasureSQL

	// workSQL is one statement, so that it cannot miss work that passes from one worker to another.
	workSQL = earlierWorkSQL + ` UNION ALL SELECT {schema}.tenant_command_work($1)`
)

const (
	// stuckSQL names the work that only an operator can finish.
	stuckSQL = `
SELECT format('%s %s has a dead letter for key %s: redrive or discard it; see ` + "`daybook deadletter list`" + `', c.kind, c.consumer, to_json(p.sequence))
  FROM {schema}.parked p JOIN {schema}.consumers c USING (consumer, version)
 WHERE p.state = 'parked' AND ($1 = '' OR {schema}.tenant_of(p.sequence) = $1 AND c.kind <> 'inbox')
   AND (p.consumer, p.version) NOT IN (SELECT v.consumer, v.version FROM {schema}.projection_versions v WHERE v.role <> 'active')
UNION ALL SELECT format('command %s has failed: retry or dismiss it; see ` + "`daybook command list`" + `', f.id) FROM {schema}.failed_commands f WHERE $1 IN ('', f.tenant)`

	unservedSQL = `
SELECT DISTINCT format('projection %s does not run on the target (start its workers, or resume it)', c.consumer)
  FROM {schema}.consumers c JOIN {schema}.segments g USING (consumer, version) JOIN {schema}.projection_versions v USING (consumer, version)
 WHERE c.kind = 'projection' AND v.role = 'active' AND (c.state <> 'running' OR g.expires_at < clock_timestamp())`

	subscribedSQL = `
SELECT format('projection %s of the target reads a topic, and would miss the history, which is not published again: let it read the log', c.consumer)
  FROM {schema}.consumers c JOIN {schema}.projection_versions v USING (consumer, version) WHERE v.role <> 'retired' AND c.source NOT IN ('', 'any')`

	// segmentedSQL reads the stored shape of windows.
	segmentedSQL = `
SELECT format('window %s has several Segments, which would group the streams differently on the target, and change which events are late: '
              'first deploy a Version of it without Segments', v.consumer)
  FROM {schema}.projection_versions v WHERE v.role = 'active' AND v.fields[1] ~ ', (?!1 )[0-9]+ segments$'`

	otherTenantSQL = `
SELECT format('stream %s has an event whose Metadata.Tenant is %s: adopt the store under that name, or divide its events with Store.Import',
              to_json(e.stream_id), to_json(e.tenant)) FROM (SELECT * FROM {schema}.events WHERE tenant NOT IN ('', $2) LIMIT 1) e`
)
