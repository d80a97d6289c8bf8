package carrier

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/daybook-go/daybook/internal/app/preflight"
	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/ops/mover"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/placement"
	"github.com/daybook-go/daybook/internal/store/tenantsql"
)

const (
	defaultMoveLease = 10 * time.Second
	// moveRetry is the time from a failed attempt to the next.
	moveRetry = 2 * time.Second
	// steadyAfter is how long an attempt has to last until the error of the one before counts as overcome.
	steadyAfter = 30 * time.Second
)

var errMoveCancelled = errors.New("the move was cancelled")

// carrier makes one attempt at a stored move, whose lease it holds.
type carrier struct {
	moves *Moves
	move  placement.Move
	// called is set for Shards.Move, whose caller learns of a failure. Every error then takes the move back.
	called bool

	cancelled atomic.Bool // an operator has asked for the way back during the attempt
	mu        sync.Mutex
	progress  placement.Progress
	newPhase  chan struct{}
}

// carry takes a move as far as it can, and then ends it or leaves it to the workers. It returns the tenant's shard if the
// move has ended, even with an error.
func (s *Moves) carry(ctx context.Context, m placement.Move, called bool) (home string, _ error) {
	c := &carrier{moves: s, move: m, called: called, progress: m.Progress, newPhase: make(chan struct{}, 1)}
	working, lose := context.WithCancelCause(ctx)
	defer lose(nil)
	forward, interrupt := context.WithCancel(working)
	defer interrupt()
	var renewing sync.WaitGroup
	renewing.Go(func() { c.renew(working, interrupt, lose) })
	home, err := c.attempt(working, forward)
	lose(nil)
	renewing.Wait()
	if home == "" && errors.Is(context.Cause(working), tenantsql.ErrTakenOver) {
		return "", tenantsql.ErrTakenOver
	}
	storing, cancel := context.WithTimeout(context.WithoutCancel(ctx), placement.Timeout)
	defer cancel()
	if home == "" {
		delay, obstacle := moveRetry, err
		if ctx.Err() != nil {
			delay = 0
			obstacle = nil
		}
		_ = s.Cluster.ReleaseMove(storing, m, c.progress.Phase, delay, obstacle) // otherwise the lease runs out
		return "", err
	}
	cause := err
	if home == m.From && (errors.Is(err, errMoveCancelled) || called && ctx.Err() != nil) {
		cause = nil
	}
	return home, errors.Join(err, s.Cluster.EndMove(storing, m, home, c.progress, cause))
}

// renew keeps the lease and stores the progress until ctx ends. The move goes on while the directory is down.
func (c *carrier) renew(ctx context.Context, interrupt func(), lose func(error)) {
	lease := c.moves.moveLease()
	began := time.Now()
	for backoff.SleepOrWake(ctx, min(time.Second, lease.Length/3), c.newPhase) {
		c.mu.Lock()
		progress := c.progress
		c.mu.Unlock()
		m, err := c.moves.Cluster.RenewMove(ctx, c.move, lease, progress, time.Since(began) >= steadyAfter)
		if errors.Is(err, tenantsql.ErrTakenOver) {
			lose(err)
		} else if err == nil && m.Cancel && !c.move.Cancel {
			c.cancelled.Store(true)
			interrupt()
		}
	}
}

// report keeps the figures of an earlier attempt until this one has its own.
func (c *carrier) report(p mover.Progress) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.progress.Phase != string(p.Phase) {
		backoff.Wake(c.newPhase)
	}
	c.progress.Phase = string(p.Phase)
	c.progress.Waiting = p.Waiting
	c.progress.Paused = cmp.Or(p.Paused, c.progress.Paused)
	if p.Total > 0 {
		c.progress.Copied = p.Copied
		c.progress.Total = p.Total
	}
}

// attempt goes forward until the context forward ends, and back if the move is cancelled or cannot succeed. It goes
// only forward once the tenant has left the source.
func (c *carrier) attempt(ctx, forward context.Context) (home string, _ error) {
	from, err := c.take(ctx, c.move.From, c.move.Number)
	if err != nil {
		if c.called && !errors.Is(err, tenantsql.ErrTakenOver) {
			err = errors.Join(err, c.fail(ctx, err))
		}
		return "", err
	}
	defer from.Pool.Close()
	if from.State == tenancy.Left {
		home, err = c.finish(ctx, from)
	} else if c.move.Cancel {
		home, err = c.goBack(ctx, from)
	} else if err = c.handOver(forward, from); err == nil {
		home, err = c.remove(ctx, from)
	} else {
		home, err = c.recover(ctx, from, err)
	}
	if home == "" {
		return "", err
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), placement.Timeout)
	defer cancel()
	if failed := (tenantsql.Table{DB: from.Pool, Schema: from.Schema}).UnmarkCopying(ctx, from.Tenant, from.Number); failed != nil {
		return "", errors.Join(err, placement.Blame(c.move.From, failed))
	}
	return home, err
}

// unreachedError is the failure to take a side. It may be this process's fault, so it does not condemn the move.
type unreachedError struct{ error }

func (e unreachedError) Unwrap() error { return e.error }

// take takes a side with a number. The target needs that of the source, which a repeated pause raises.
func (c *carrier) take(ctx context.Context, shard string, number int64) (*mover.Side, error) {
	if err := c.moves.Cluster.Verify(ctx, shard); err != nil {
		return nil, unreachedError{err}
	}
	side, err := c.moves.Take(ctx, shard, c.move.Tenant, number, shard == c.move.From)
	if err != nil {
		return nil, unreachedError{placement.Blame(shard, err)}
	}
	return side, nil
}

// handOver continues the move until the target has the tenant.
func (c *carrier) handOver(ctx context.Context, from *mover.Side) error {
	to, err := c.take(ctx, c.move.To, from.Number)
	if err != nil {
		return err
	}
	defer to.Pool.Close()
	return mover.Run(ctx, from, to, mover.Options{MaxPause: cmp.Or(c.move.MaxPause, c.moves.MaxPause), Report: c.report})
}

// finish completes the move of a tenant that has left the source.
func (c *carrier) finish(ctx context.Context, from *mover.Side) (home string, _ error) {
	switch err := c.handOver(ctx, from); {
	case errors.Is(err, mover.ErrNotBegun):
		return c.move.From, err
	case err != nil:
		return "", fmt.Errorf("%w; the tenant has left shard %q, so the workers finish the move", err, c.move.From)
	}
	return c.remove(ctx, from)
}

func (c *carrier) remove(ctx context.Context, from *mover.Side) (home string, _ error) {
	c.report(mover.Progress{Phase: mover.Removing})
	err := from.Remove(ctx, false)
	if err != nil && !errors.Is(err, preflight.ErrFinding) {
		return "", fmt.Errorf("shard %q has the tenant now, but its data remains on the source until the workers remove it: %w", c.move.To, err)
	}
	return c.move.To, err
}

// recover puts the tenant back in service after a failure, and decides between another attempt and the way back.
func (c *carrier) recover(ctx context.Context, from *mover.Side, cause error) (home string, _ error) {
	if errors.Is(cause, tenantsql.ErrTakenOver) {
		return "", cause
	}
	notBegun := errors.Is(cause, mover.ErrNotBegun)
	cancelled := c.cancelled.Load()
	if cancelled {
		cause = errMoveCancelled
	}
	retries := !c.called && !cancelled && (ctx.Err() != nil || isTemporary(cause))
	if retries && (from.State == tenancy.Active || from.State == tenancy.Suspended) {
		return "", errors.Join(cause, from.KeepErasuresHeld(context.WithoutCancel(ctx)))
	}
	switch err := from.Reopen(ctx); { // this also learns whether an interrupted commit has succeeded
	case errors.Is(err, tenantsql.ErrTakenOver):
		return "", err
	case err == nil && from.State == tenancy.Left:
		return c.finish(ctx, from)
	case retries:
		return "", cause
	case err != nil:
		return "", errors.Join(cause, c.fail(ctx, cause))
	case notBegun:
		return c.move.From, cause
	}
	if err := c.fail(ctx, cause); err != nil {
		return "", errors.Join(cause, err)
	}
	if c.called { // the caller does not wait for the workers of a target that is the cause
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, mover.UndoTimeout)
		defer cancel()
	}
	if home, err := c.discard(ctx, from); home == "" {
		return "", errors.Join(cause, err)
	}
	return c.move.From, fmt.Errorf("%w; the tenant stays on shard %q", cause, c.move.From)
}

// isTemporary reports whether another attempt can succeed without an operator's help.
func isTemporary(err error) bool {
	_, unreached := errors.AsType[unreachedError](err)
	return unreached || pgsql.IsOutage(err) || pgsql.IsContention(err) || pgsql.Is(err, pgsql.QueryCanceled) ||
		errors.Is(err, tenantsql.ErrStateChanged)
}

// fail stores that the move goes back, so that any worker continues in that direction.
func (c *carrier) fail(ctx context.Context, cause error) error {
	if c.called && ctx.Err() != nil { // the caller has cancelled the move
		cause = nil
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), placement.Timeout)
	defer cancel()
	if err := c.moves.Cluster.FailMove(ctx, c.move, cause); err != nil {
		return fmt.Errorf("the move could not be cancelled, so the workers continue it: %w", err)
	}
	return nil
}

// goBack cancels the move. The source comes first, because the target may be down.
func (c *carrier) goBack(ctx context.Context, from *mover.Side) (home string, _ error) {
	if err := from.Reopen(ctx); err != nil {
		return "", err
	}
	return c.discard(ctx, from)
}

func (c *carrier) discard(ctx context.Context, from *mover.Side) (home string, _ error) {
	paused, _ := from.Paused(ctx, from.Pool) // the figure is only shown
	c.report(mover.Progress{Phase: placement.Discarding, Paused: paused})
	to, err := c.take(ctx, c.move.To, from.Number)
	if err == nil {
		defer to.Pool.Close()
		err = to.Discard(ctx, false)
	}
	if err != nil && !errors.Is(err, preflight.ErrFinding) { // the target reports its findings itself
		return "", fmt.Errorf("shard %q has the tenant again, but a copy may remain on the target until the workers remove it: %w", c.move.From, err)
	}
	return c.move.From, nil
}
