// Package carrier takes the stored moves of tenants to their end. It holds a move's lease, and decides after a failure
// between another attempt and the way back. Package mover copies the data.
package carrier

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"time"

	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/ops/mover"
	"github.com/daybook-go/daybook/internal/store/placement"
	"github.com/daybook-go/daybook/internal/store/tenantsql"
)

// TakeSide takes over a shard's side of a tenant's move. If the side is the source, it refuses the tenant's deletion from
// now on. The caller closes the side's pool.
type TakeSide func(ctx context.Context, shard, tenant string, number int64, source bool) (*mover.Side, error)

// Moves carries out the moves between the shards of a cluster. It is safe for concurrent use.
type Moves struct {
	Cluster  *placement.Cluster
	Take     TakeSide
	Lease    time.Duration // ten seconds if zero
	MaxPause time.Duration // for the moves that have none stored
	Logger   *slog.Logger
}

func (s *Moves) moveLease() placement.Lease {
	host, _ := os.Hostname() // the name is only shown
	return placement.Lease{Worker: fmt.Sprintf("%s:%d", host, os.Getpid()), Length: cmp.Or(s.Lease, defaultMoveLease)}
}

// Move begins a move or takes over an unfinished one, ends it, and returns the tenant's shard.
func (s *Moves) Move(ctx context.Context, tenant, shard string) (home string, _ error) {
	m, err := s.Cluster.RequestMove(ctx, placement.Request{Tenant: tenant, To: shard, Actor: "Shards.Move", MaxPause: s.MaxPause, Lease: s.moveLease()})
	if errors.Is(err, placement.ErrThere) {
		return shard, nil
	} else if err != nil {
		return "", err
	}
	if home, err = s.carry(ctx, m, true); errors.Is(err, tenantsql.ErrTakenOver) {
		return s.awaitMove(ctx, m, shard)
	}
	return home, err
}

// awaitMove waits for a move that another process has taken over. It fails unless that takes the tenant to shard.
func (s *Moves) awaitMove(ctx context.Context, begun placement.Move, shard string) (home string, _ error) {
	poll := backoff.Exponential{Min: 50 * time.Millisecond, Max: time.Second}
	for poll.Sleep(ctx) {
		m, err := s.Cluster.LatestMove(ctx, begun.Tenant)
		switch {
		case err != nil:
			return "", fmt.Errorf("%w, and its result is unknown: %w", tenantsql.ErrTakenOver, err)
		case !m.RequestedAt.Equal(begun.RequestedAt), m.Unattended > s.moveLease().Length && !m.Ended():
			return "", tenantsql.ErrTakenOver
		case m.Result == placement.Moved && shard == m.To, m.Result != placement.Moved && m.Ended() && shard == m.From:
			return shard, nil
		case m.Ended():
			return "", fmt.Errorf("%w: %s", tenantsql.ErrTakenOver, cmp.Or(m.Error, "its result is "+string(m.Result)))
		}
	}
	return "", fmt.Errorf("%w, and continues the move: %w", tenantsql.ErrTakenOver, ctx.Err())
}
