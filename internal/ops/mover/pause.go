package mover

import (
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/store/tenantsql"
	"github.com/daybook-go/daybook/internal/worker/progress"
)

// reopenGrace lets a move that is alive end its own pause.
const reopenGrace = time.Second

var errOverdue = errors.New("the pause has reached its limit")

// ReopenOverdue serves the tenants of a store again whose pause has passed its limit. It needs no other store, so a
// pause ends even if the moving process has died, and the target or the directory is down.
func ReopenOverdue(ctx context.Context, pool *pgxpool.Pool, schema string) error {
	return tenantsql.Table{DB: pool, Schema: schema}.ReopenOverdue(ctx, reopenGrace)
}

// pause takes the tenant out of service, copies the rest, and takes the source to the state left. If that fails, or
// takes too long, the source serves the tenant again.
func (m *move) pause(ctx context.Context) error {
	if err := m.refresh(ctx); err != nil {
		return err
	}
	m.from.PauseEnds = time.Now().Add(m.opts.MaxPause)
	limited, cancel := context.WithDeadlineCause(ctx, m.from.PauseEnds, errOverdue)
	defer cancel()
	err := m.stop(limited)
	if err == nil {
		err = m.copyRest(limited)
	}
	if err == nil {
		return nil
	}
	overdue := errors.Is(context.Cause(limited), errOverdue)
	if undo := m.from.Reopen(ctx); undo != nil { // the move can only be resumed, whatever the cause was
		return fmt.Errorf("%v; reopen the tenant: %w", err, undo)
	} else if m.from.is(tenancy.Left) { // the interrupted commit has succeeded
		return nil
	}
	m.readPaused(ctx)
	m.report(Copying, "")
	if overdue && !errors.Is(err, errOverdue) {
		return fmt.Errorf("%w: %v", errOverdue, err)
	}
	return err
}

// readPaused updates the progress after a pause. The source counts the pauses, because a process can die in one.
func (m *move) readPaused(ctx context.Context) {
	if paused, err := m.from.Paused(ctx, m.from.Pool); err == nil { // the figure is only shown
		m.progress.Paused = paused
	}
}

// stop takes the source to the state leaving.
func (m *move) stop(ctx context.Context) error {
	m.report(Pausing, "")
	if err := m.from.become(ctx, tenancy.Leaving); err != nil {
		return err
	}
	return m.from.settle(ctx)
}

// copyRest copies what a tenant that is leaving has beyond the last round. It starts again if a blocked key changes
// meanwhile, because consumers go on retrying.
func (m *move) copyRest(ctx context.Context) error {
	for {
		var keys []progress.BlockedKey
		err := m.await(ctx, Pausing, func() (pending []progress.Work, err error) {
			if keys, err = m.from.blockedKeys(ctx); err != nil {
				return nil, err
			} else if pending = unsettled(keys); len(pending) > 0 {
				return pending, m.refuseObstacles(ctx)
			}
			return m.from.pending(ctx, math.MaxInt64, inFlight, progress.ViewsBehind, progress.SagasBehind, erasureWork)
		})
		if err != nil {
			return err
		} else if err := m.round(ctx); err != nil {
			return err
		} else if !sameKeys(keys, m.copier.blocked) {
			continue
		}
		if err := m.renumber(ctx); err != nil {
			return err
		}
		if err = m.copier.copyDeadLetters(ctx); err == nil {
			err = m.copier.copyWork(ctx)
		}
		if err == nil {
			err = m.leave(ctx, keys)
		}
		if !errors.Is(err, errKeysChanged) && !errors.Is(err, errUnsent) {
			return err
		}
	}
}

// renumber gives the call a new number if an attempt to leave has failed with the present one. Otherwise a backup of the
// target from that attempt would pass for a complete copy.
func (m *move) renumber(ctx context.Context) error {
	if m.to.Copied != m.to.Number {
		return nil
	}
	if err := (tenantsql.Table{DB: m.from.Pool, Schema: m.from.Schema}).MarkCopying(ctx, m.from.Tenant, m.from.Number+1); err != nil {
		return err
	}
	for _, side := range []*Side{m.from, m.to} {
		side.Number++
		if err := side.Take(ctx); err != nil {
			return err
		}
	}
	m.to.inherit(m.from)
	return nil
}

// leave ends the source's part, provided that its blocked keys are still those that were copied.
func (m *move) leave(ctx context.Context, keys []progress.BlockedKey) error {
	if err := carryTokens(ctx, m.from, m.to); err != nil {
		return err
	}
	m.from.Copied = m.from.Number
	m.to.Copied = m.from.Number
	if err := m.to.become(ctx, tenancy.Arriving); err != nil { // this commit also makes the earlier ones durable
		return err
	} else if err := m.copier.checkCurrent(ctx); err != nil {
		return err
	}
	return m.from.becomeWith(ctx, tenancy.Left, func(tx pgx.Tx) error { return m.from.dropKeys(ctx, tx, keys) })
}
