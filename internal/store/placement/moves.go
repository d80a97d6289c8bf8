package placement

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// Result says how a move has ended. It is stored, and empty while the move is unfinished.
type Result string

// The results of a move. The tenant is on the source unless it has moved.
const (
	Moved     Result = "moved"
	Cancelled Result = "cancelled"
	Failed    Result = "failed"
)

// Discarding is the phase of a move that goes back: the source serves the tenant, and the target removes its copy.
const Discarding = "discarding"

// removing is mover.Removing, in which it is too late to cancel.
const removing = "removing"

// Progress is the stored form of a move's progress. Phase is empty until a process has taken the move.
type Progress struct {
	Phase   string        `json:"phase"`
	Copied  int64         `json:"copied_events"`
	Total   int64         `json:"total_events"`
	Waiting string        `json:"waiting_for,omitempty"`
	Paused  time.Duration `json:"paused_ns"`
}

// Move is the latest move of a tenant. Its JSON form is the output of `daybook tenant move -o json`.
type Move struct {
	Tenant string `json:"tenant"`
	From   string `json:"from"`
	To     string `json:"to"`
	Actor  string `json:"actor"`
	Reason string `json:"reason"`
	// MaxPause is 0 if the process that carries the move out chooses the limit.
	MaxPause    time.Duration `json:"max_pause_ns,omitempty"`
	RequestedAt time.Time     `json:"requested_at,omitzero"`
	// Cancel is set if the move is to go back to the source.
	Cancel bool `json:"cancelling,omitempty"`
	// Worker names the process that holds the lease. It is empty if none does.
	Worker string `json:"worker,omitempty"`
	Progress
	// Obstacle is the error of an attempt that is repeated.
	Obstacle string `json:"obstacle,omitempty"`
	// Error says why the move goes back or has failed, or what a finished move has left on the source.
	Error   string    `json:"error,omitempty"`
	Result  Result    `json:"result,omitempty"`
	EndedAt time.Time `json:"ended_at,omitzero"`

	// Number orders the attempts; see tenantsql.Claim.
	Number int64 `json:"-"`
	// Unattended is the time since the lease ended, and Stalled that since the last progress, by the directory's clock.
	// Unattended is negative while no worker may take the move.
	Unattended time.Duration `json:"-"`
	Stalled    time.Duration `json:"-"`
}

// moveColumnsSQL reads a [Move] from the row m.
const moveColumnsSQL = `
m.tenant, m.source, m.destination, m.actor, m.reason, m.max_pause, m.requested_at, m.cancel AND m.target IS NOT NULL,
CASE WHEN m.lease_until > clock_timestamp() THEN m.worker ELSE '' END, m.phase, m.copied, m.total, m.waiting, m.paused, m.obstacle, m.error,
m.result, m.ended_at, m.mover, clock_timestamp() - m.lease_until, clock_timestamp() - m.progressed_at`

func scanMove(row pgx.CollectableRow) (m Move, _ error) {
	var ended *time.Time
	err := row.Scan(&m.Tenant, &m.From, &m.To, &m.Actor, &m.Reason, &m.MaxPause, &m.RequestedAt, &m.Cancel,
		&m.Worker, &m.Phase, &m.Copied, &m.Total, &m.Waiting, &m.Paused, &m.Obstacle, &m.Error,
		&m.Result, &ended, &m.Number, &m.Unattended, &m.Stalled)
	if ended != nil {
		m.EndedAt = *ended
	}
	return m, err
}

// Ended reports whether the move has a result.
func (m Move) Ended() bool { return m.Result != "" }

// State names the result of the move, or what it does.
func (m Move) State() string {
	switch {
	case m.Ended():
		return string(m.Result)
	case m.Worker == "" && m.Phase == pausing:
		return "interrupted in its pause"
	case m.Worker == "" && m.Cancel && m.Phase != removing:
		return "cancelling"
	case m.Worker == "" && m.Obstacle != "":
		return "retrying"
	case m.Worker == "":
		return "waiting for a worker"
	case m.Cancel && m.Phase != Discarding && m.Phase != removing:
		return "cancelling"
	case m.Phase == "":
		return "running"
	}
	return m.Phase
}

// pausing is the phase in which the tenant is out of service.
const pausing = "pausing"

// Percent returns the share of the tenant's events that the target has.
func (m Move) Percent() int {
	if m.Result == Moved || m.Total > 0 && m.Copied >= m.Total {
		return 100
	}
	return int(100 * m.Copied / max(m.Total, 1))
}

// OpenMoves returns the moves of the directory in db that are unfinished or have an error, the oldest first. Other
// stores have none.
func OpenMoves(ctx context.Context, db pgsql.DB, schema string) ([]Move, error) {
	return readMoves(ctx, db, schema, openMovesSQL)
}

const openMovesSQL = `m.target IS NOT NULL OR m.error <> '' ORDER BY m.requested_at, m.tenant`

func readMoves(ctx context.Context, db pgsql.DB, schema, where string, args ...any) ([]Move, error) {
	rows, _ := db.Query(ctx, pgsql.Expand(`SELECT `+moveColumnsSQL+` FROM {schema}.placements m WHERE `+where, schema), args...)
	return pgx.CollectRows(rows, scanMove)
}

func (c *Cluster) readMoves(ctx context.Context, where string, args ...any) (moves []Move, _ error) {
	err := c.onDirectory(ctx, func(ctx context.Context, db pgsql.DB) (err error) {
		moves, err = readMoves(ctx, db, c.Schema, where, args...)
		return err
	})
	return moves, err
}

// OpenMoves is [OpenMoves] for the cluster's directory.
func (c *Cluster) OpenMoves(ctx context.Context) ([]Move, error) {
	return c.readMoves(ctx, openMovesSQL)
}

// Moves returns the unfinished moves, followed by the last ones that have ended, up to a limit.
func (c *Cluster) Moves(ctx context.Context, ended int) ([]Move, error) {
	return c.readMoves(ctx, `m.requested_at IS NOT NULL ORDER BY m.ended_at DESC NULLS FIRST, m.requested_at, m.tenant
LIMIT $1::int + (SELECT count(*) FROM {schema}.placements WHERE target IS NOT NULL)`, ended)
}

// ErrNoMove means that the directory has no move for a tenant.
var ErrNoMove = errors.New("no move is stored")

// LatestMove returns the latest move of tenant, or [ErrNoMove].
func (c *Cluster) LatestMove(ctx context.Context, tenant string) (Move, error) {
	if err := tenancy.CheckName(tenant); err != nil {
		return Move{}, err
	}
	moves, err := c.readMoves(ctx, `m.tenant = $1 AND m.requested_at IS NOT NULL`, tenant)
	if err != nil {
		return Move{}, err
	} else if len(moves) == 0 {
		return Move{}, fmt.Errorf("%w for tenant %q", ErrNoMove, tenant)
	}
	return moves[0], nil
}

// onDirectory calls f with a connection to the directory. It needs no other shard.
func (c *Cluster) onDirectory(ctx context.Context, f func(context.Context, pgsql.DB) error) error {
	directory, err := c.findDirectory(ctx)
	if err != nil {
		return err
	}
	return Blame(directory, c.query(ctx, directory, f))
}

// findDirectory returns the shard that holds the directory, and asks all shards if none has answered yet.
func (c *Cluster) findDirectory(ctx context.Context) (string, error) {
	if c.seen.Load() == nil {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		err := c.Each(func(shard string) error {
			err := c.Verify(ctx, shard)
			if err == nil {
				cancel()
			}
			return err
		})
		if c.seen.Load() == nil {
			return "", cmp.Or(err, ErrNotJoined) // there may be no shards
		}
	}
	return c.seen.Load().directory, nil
}
