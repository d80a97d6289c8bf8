package placement

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/base/safetext"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/tenantsql"
)

// Request asks for a move.
type Request struct {
	Tenant, To    string
	Actor, Reason string
	MaxPause      time.Duration
	// Lease is set by a caller that carries the move out itself. It takes over an unfinished move, and cancels it if To
	// is the source.
	Lease Lease
}

// ErrThere means that a tenant is already on the shard that a [Request] names.
var ErrThere = errors.New("the tenant is on that shard already")

// ErrOtherMove means that an unfinished move keeps another from beginning.
var ErrOtherMove = errors.New("wait for its end")

// RequestMove stores a move. If the tenant already moves to that shard, that move goes on, even if it was cancelled.
func (c *Cluster) RequestMove(ctx context.Context, r Request) (m Move, _ error) {
	if err := tenancy.CheckName(r.Tenant); err != nil {
		return m, err
	}
	directory, err := c.directory(ctx, r.To)
	if err != nil {
		return m, err
	} else if err := c.correctSource(ctx, directory, r); err != nil {
		return m, err
	}
	err = pgsql.Transact(ctx, c.Pools[directory], pgsql.MaintenanceTxIdleFor(time.Minute), func(tx pgx.Tx) (err error) {
		m, err = c.request(ctx, tx, r)
		return err
	})
	if errors.Is(err, ErrThere) {
		if home, _, err := c.Locate(ctx, r.Tenant); err != nil {
			return m, err
		} else if home != r.To {
			return m, fmt.Errorf("the directory is out of date, because shard %q has the tenant: first move it there", home)
		}
	} else if err = pgsql.MarkOwn(err); pgsql.IsOutage(err) {
		err = Blame(directory, err)
	}
	return m, err
}

func (c *Cluster) request(ctx context.Context, tx pgx.Tx, r Request) (Move, error) {
	var shard, target string
	err := tx.QueryRow(ctx, c.sql(`SELECT m.shard, coalesce(m.target, '') FROM {schema}.placements m WHERE m.tenant = $1 FOR UPDATE`), r.Tenant).Scan(&shard, &target)
	carries := r.Lease.Worker != ""
	var m Move
	switch {
	case errors.Is(err, pgx.ErrNoRows):
		return m, tenancy.Unknown.Refusal(r.Tenant)
	case err != nil:
		return m, err
	case target == "" && shard == r.To:
		return m, ErrThere
	case target == "":
		m, err = c.update(ctx, tx, beginSQL, r.Tenant, r.To, r.MaxPause, safetext.Clean(r.Actor), safetext.Clean(r.Reason))
	case target == r.To:
		m, err = c.update(ctx, tx, resumeSQL, r.Tenant, r.MaxPause)
	case shard == r.To && carries:
		m, err = c.update(ctx, tx, `cancel = true WHERE m.tenant = $1`, r.Tenant)
	default:
		return m, fmt.Errorf("its move from shard %q to %q is unfinished: %w, or run `%s`", shard, target, ErrOtherMove, safetext.Command("daybook tenant move %s --cancel", r.Tenant))
	}
	if err != nil || !carries {
		return m, err
	}
	return c.update(ctx, tx, takeSQL+`, mover = `+tenantsql.NextNumberSQL+` WHERE m.tenant = $1`, r.Tenant, r.Lease.Worker, r.Lease.Length)
}

const (
	beginSQL = `
target = $2, source = m.shard, destination = $2, max_pause = $3, actor = $4, reason = $5, requested_at = clock_timestamp(), cancel = false,
mover = ` + tenantsql.NextNumberSQL + `, worker = '', lease_until = clock_timestamp(), phase = '', copied = 0, total = 0, waiting = '',
paused = '0', progressed_at = clock_timestamp(), obstacle = '', error = '', result = '', ended_at = NULL WHERE m.tenant = $1`

	// An attempt that goes back must not end the move, so it loses its lease.
	resumeSQL = `
cancel = false, error = '', max_pause = coalesce(nullif($2::interval, '0'), m.max_pause),
mover = CASE WHEN m.cancel THEN ` + tenantsql.NextNumberSQL + ` ELSE m.mover END,
lease_until = CASE WHEN m.cancel THEN clock_timestamp() ELSE m.lease_until END WHERE m.tenant = $1`
)

// update changes one row of the directory, which is named m. It returns [pgx.ErrNoRows] if none matches.
func (c *Cluster) update(ctx context.Context, db pgsql.DB, setAndWhere string, args ...any) (Move, error) {
	rows, _ := pgsql.ReadCommitted(db).Query(ctx, c.sql(`UPDATE {schema}.placements m SET `+setAndWhere+` RETURNING `+moveColumnsSQL), args...)
	return pgx.CollectExactlyOneRow(rows, scanMove)
}

// commit is [Cluster.update] in a transaction whose commit is confirmed.
func (c *Cluster) commit(ctx context.Context, setAndWhere string, args ...any) (m Move, _ error) {
	directory, err := c.findDirectory(ctx)
	if err != nil {
		return m, err
	}
	err = pgsql.Transact(ctx, c.Pools[directory], pgsql.MaintenanceTxIdleFor(time.Minute), func(tx pgx.Tx) (err error) {
		m, err = c.update(ctx, tx, setAndWhere, args...)
		return err
	})
	return m, Blame(directory, pgsql.MarkOwn(err))
}

// CancelMove asks the workers to take the tenant's unfinished move back to its source. It ends a move at once that no
// process has taken. If the latest move has ended, CancelMove dismisses its error, and reports false.
//
// If there is a reason, it replaces that of the request, with its actor.
func (c *Cluster) CancelMove(ctx context.Context, tenant, actor, reason string) (m Move, unfinished bool, err error) {
	if err := tenancy.CheckName(tenant); err != nil {
		return m, false, err
	}
	cancel := func(set, where string) (Move, error) {
		return c.commit(ctx, set+`, actor = CASE $3 WHEN '' THEN m.actor ELSE $2 END, reason = coalesce(nullif($3, ''), m.reason)
 WHERE m.tenant = $1 AND m.target IS NOT NULL AND `+where, tenant, safetext.Clean(actor), safetext.Clean(reason))
	}
	m, err = cancel(`target = NULL, result = 'cancelled', ended_at = clock_timestamp()`, `m.phase = ''`)
	if errors.Is(err, pgx.ErrNoRows) {
		m, err = cancel(`cancel = true`, `true`)
	}
	if !errors.Is(err, pgx.ErrNoRows) {
		return m, true, err
	}
	m, err = c.commit(ctx, `error = '' WHERE m.tenant = $1 AND m.target IS NULL AND m.requested_at IS NOT NULL`, tenant)
	if errors.Is(err, pgx.ErrNoRows) {
		return m, false, fmt.Errorf("%w for tenant %q", ErrNoMove, tenant)
	} else if err != nil || m.Result == Moved {
		return m, false, err
	} else if err := c.Verify(ctx, m.From); err != nil {
		return m, false, err
	}
	// A restore of the source can have brought back the mark of a move that has ended.
	return m, false, Blame(m.From, tenantsql.Table{DB: c.Pools[m.From], Schema: c.Schema}.UnmarkCopying(ctx, tenant, m.Number))
}

// ErrorLifetime is how long the directory keeps the error of a move that has ended. The text can name keys.
const ErrorLifetime = 24 * time.Hour

// DropError removes the error of the tenant's move, if that ended at least age ago.
func (c *Cluster) DropError(ctx context.Context, tenant string, age time.Duration) error {
	_, err := c.commit(ctx, `error = '' WHERE m.tenant = $1 AND m.error <> '' AND m.ended_at <= clock_timestamp() - $2::interval`, tenant, age)
	if errors.Is(err, pgx.ErrNoRows) {
		return nil
	}
	return err
}
