package placement

import (
	"context"
	"errors"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/base/safetext"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/tenantsql"
)

// The lease only keeps workers from interrupting each other. Safety comes from the move's number, which the shards check.

// Lease names a process, and says how long it keeps a move without renewing.
type Lease struct {
	Worker string
	Length time.Duration
}

const (
	takeSQL = `worker = $2, lease_until = clock_timestamp() + $3::interval, phase = coalesce(nullif(m.phase, ''), 'checking')`
	heldSQL = ` WHERE m.tenant = $1 AND m.mover = $2 AND m.target IS NOT NULL`

	// maxText limits the stored texts, in characters.
	maxText = 2000
)

func storable(text string) string {
	return safetext.Shorten(safetext.Clean(strings.Join(strings.Fields(text), " ")), maxText)
}

func errorText(err error) string {
	if err == nil {
		return ""
	}
	return storable(err.Error())
}

// held converts the error of a statement that needs the lease.
func held(err error) error {
	if errors.Is(err, pgx.ErrNoRows) {
		return tenantsql.ErrTakenOver
	}
	return err
}

// TakeMove takes an unfinished move whose lease has ended. It returns [tenantsql.ErrTakenOver] if another process has it.
func (c *Cluster) TakeMove(ctx context.Context, m Move, lease Lease) (Move, error) {
	m, err := c.commit(ctx, takeSQL+`, mover = `+tenantsql.NextNumberSQL+`
 WHERE m.tenant = $1 AND m.mover = $4 AND m.target IS NOT NULL AND m.lease_until <= clock_timestamp()`,
		m.Tenant, lease.Worker, lease.Length, m.Number)
	return m, held(err)
}

// RenewMove extends the lease and stores the progress. It returns the move, whose Cancel may have changed.
//
// An obstacle stays until the attempt has copied more than the last, or is steady. Progress does not count until then,
// because attempts that fail in the same place repeat the same phases.
func (c *Cluster) RenewMove(ctx context.Context, m Move, lease Lease, p Progress, steady bool) (Move, error) {
	err := c.onDirectory(ctx, func(ctx context.Context, db pgsql.DB) (err error) {
		m, err = c.update(ctx, db, `
lease_until = clock_timestamp() + $3::interval, phase = $4, copied = $5, total = $6, waiting = $7, paused = $8,
obstacle = CASE WHEN $9 OR $5 > m.copied THEN '' ELSE m.obstacle END,
progressed_at = CASE WHEN $5 > m.copied OR m.obstacle <> '' AND $9 OR m.obstacle = '' AND (m.phase <> $4 OR m.waiting <> $7)
                     THEN clock_timestamp() ELSE m.progressed_at END`+heldSQL,
			m.Tenant, m.Number, lease.Length, p.Phase, p.Copied, p.Total, storable(p.Waiting), p.Paused, steady)
		return err
	})
	return m, held(err)
}

// FailMove records that the move goes back to its source, because of cause.
func (c *Cluster) FailMove(ctx context.Context, m Move, cause error) error {
	_, err := c.commit(ctx, `cancel = true, error = CASE WHEN m.cancel THEN m.error ELSE $3 END`+heldSQL, m.Tenant, m.Number, errorText(cause))
	return held(err)
}

// ReleaseMove leaves an unfinished move to the workers, which take it after a delay. obstacle may be nil.
func (c *Cluster) ReleaseMove(ctx context.Context, m Move, phase string, delay time.Duration, obstacle error) error {
	_, err := c.commit(ctx, `worker = '', lease_until = clock_timestamp() + $3::interval, phase = $4, obstacle = $5`+heldSQL,
		m.Tenant, m.Number, delay, phase, errorText(obstacle))
	return held(err)
}

// EndMove records that the move has ended with the tenant on shard. An error on the source makes the move a failed one.
func (c *Cluster) EndMove(ctx context.Context, m Move, shard string, p Progress, cause error) error {
	const errorSQL = `CASE WHEN $3 = m.destination OR $4 <> '' THEN $4 ELSE m.error END`
	_, err := c.commit(ctx, `
shard = $3, target = NULL, worker = '', waiting = '', obstacle = '', copied = $5, total = $6, paused = $7, ended_at = clock_timestamp(), error = `+errorSQL+`,
result = CASE WHEN $3 = m.destination THEN 'moved' WHEN `+errorSQL+` = '' THEN 'cancelled' ELSE 'failed' END WHERE m.tenant = $1 AND m.mover = $2`,
		m.Tenant, m.Number, shard, errorText(cause), p.Copied, p.Total, p.Paused)
	return held(err)
}
