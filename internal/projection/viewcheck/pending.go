package viewcheck

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/store/diagnostic"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// Pending is an unfinished request of [SubmitRebuild].
type Pending struct {
	Consumer string
	Version  int
	// Width and Name are the arguments of [SubmitRebuild].
	Width, Name string
	Running     bool
	// Idle is the time without progress, or without a worker.
	Idle time.Duration
	// Blocker is the database process whose lock the worker waits for, or 0.
	Blocker int
}

// ListPending returns the oldest 1,000 unfinished requests of [SubmitRebuild]. It finds none on an older schema, or for a
// role that may not read them.
func ListPending(ctx context.Context, db pgsql.DB, store string) ([]Pending, error) {
	rows, _ := db.Query(ctx, pgsql.Expand(`
SELECT c.consumer, c.version, c.scope, coalesce(c.repair_key, ''), l.held,
       coalesce(CASE WHEN l.held THEN (c.report ->> 'idle_ms')::bigint
                     ELSE (1000 * extract(epoch FROM clock_timestamp() - greatest(a.at, nullif(c.expires_at, '-infinity'))))::bigint END, 0),
       coalesce(CASE WHEN l.held THEN (c.report ->> 'blocker')::int END, 0)
  FROM {schema}.projection_checks c LEFT JOIN {schema}.projection_actions a ON a.id = c.id, LATERAL (SELECT c.expires_at > now() AS held) l
 WHERE c.scope IN ($1, $2) AND c.ended_at IS NULL ORDER BY a.at, c.id LIMIT 1000`, store), OneStream, OneTenant)
	all, err := pgx.CollectRows(rows, func(row pgx.CollectableRow) (p Pending, err error) {
		var idle int64
		err = row.Scan(&p.Consumer, &p.Version, &p.Width, &p.Name, &p.Running, &idle, &p.Blocker)
		p.Idle = time.Duration(max(idle, 0)) * time.Millisecond
		return p, err
	})
	if pgsql.IsMissing(err) || pgsql.Is(err, pgsql.InsufficientPrivilege, pgsql.UndefinedColumn) {
		return nil, nil
	}
	return all, err
}

// isScoped reports whether c is a request of [SubmitRebuild].
func (c *check) isScoped() bool { return c.width == OneStream || c.width == OneTenant }

// advance notes that c has made progress.
func (c *check) advance() { c.advancedAt.Store(new(time.Now())) }

// renew extends the lease and stores the progress. Only a rebuild also stores what [ListPending] reads, because the
// requester of any other check would take a report for its result.
func (c *check) renew(ctx context.Context) error {
	const progress = "done = $3, total = $4, expires_at = " + leaseEnd
	if !c.isScoped() {
		return c.update(ctx, progress, c.done.Load(), c.total.Load())
	}
	// The worker waits for a lock in short attempts, so the blocker that was seen last counts until there is progress.
	idle := time.Since(*c.advancedAt.Load())
	const withBlocker = progress + `, report = jsonb_build_object('idle_ms', $5::bigint, 'blocker',
  CASE WHEN $6::boolean THEN coalesce((SELECT (pg_blocking_pids(pid))[1] FROM nullif($7::int, 0) pid), (report ->> 'blocker')::int) END)`
	var sources diagnostic.Sources
	return sources.Try(ctx, c.Pool.Leases, func() error {
		return c.update(ctx, sources.Adapt(withBlocker), c.done.Load(), c.total.Load(), idle.Milliseconds(), idle >= 2*renewEvery, c.backend.Load())
	})
}

// watchLocks lets [check.renew] see which lock tx waits for, until end is called.
func (c *check) watchLocks(ctx context.Context, tx pgx.Tx) (end func(), err error) {
	var pid int32
	if c.isScoped() {
		err = tx.QueryRow(ctx, "SELECT pg_backend_pid()").Scan(&pid)
	}
	c.backend.Store(pid)
	return func() { c.backend.Store(0) }, err
}
