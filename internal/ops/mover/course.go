package mover

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/worker/progress"
)

const (
	// maxPauses is the number of pauses that may exceed their limit, and maxCopies that of the copies that may become
	// outdated, before a move gives up.
	maxPauses, maxCopies = 3, 3
	// shortRound is the length of a round after which the rest is copied in a pause.
	shortRound = time.Second
	// erasureHold is how long the source goes on refusing erasures if nobody continues the move.
	erasureHold = 10 * time.Minute
)

// obstacle is the error of a move that cannot succeed by being resumed.
type obstacle struct{ error }

func (o obstacle) Unwrap() error { return o.error }

// errOutdated means that the source has changed what the target has already copied.
var errOutdated = errors.New("the target's copy became outdated")

func outdated(cause string) error { return fmt.Errorf("%w, because %s", errOutdated, cause) }

// move is one call's course of a move between shards, up to the state left.
type move struct {
	from, to *Side
	opts     Options
	progress Progress
	copier   *copier   // of the target's present copy
	emptying bool      // the target may still have a part of an earlier copy
	heldAt   time.Time // when the hold on erasures was last renewed
}

func (m *move) report(phase Phase, waiting string) {
	if m.from.is(tenancy.Draining, tenancy.Leaving) {
		phase = Pausing
	}
	m.progress.Phase = phase
	m.progress.Waiting = waiting
	if m.opts.Report != nil {
		m.opts.Report(m.progress)
	}
}

// handOver takes the source to the state left. After an error, the source serves the tenant if it can be reached.
func (m *move) handOver(ctx context.Context) error {
	if m.from.is(tenancy.Draining, tenancy.Leaving) { // an earlier call has died in its pause
		if err := m.from.Reopen(ctx); err != nil || m.from.is(tenancy.Left) {
			return err
		}
	}
	err := m.copyAndPause(ctx)
	for copies := 1; errors.Is(err, errOutdated); copies++ {
		if copies == maxCopies {
			err = obstacle{err}
			break
		}
		if err := m.to.Discard(ctx, false); err != nil {
			return fmt.Errorf("remove the outdated copy from the target: %w", err)
		}
		err = m.copyAndPause(ctx)
	}
	_, isObstacle := errors.AsType[obstacle](err)
	if err == nil || m.emptying || m.to.is(tenancy.Arriving) && !isObstacle {
		return err
	}
	return m.giveUp(ctx, err)
}

// giveUp removes what the move has begun.
func (m *move) giveUp(ctx context.Context, cause error) error {
	undo := m.from.Reopen(ctx)
	if undo == nil && m.to.is(tenancy.Arriving) {
		undo = m.to.Discard(ctx, false)
	}
	switch {
	case undo == nil:
		return fmt.Errorf("%w; %w", cause, ErrNotBegun)
	case errors.Is(cause, undo):
		return cause
	}
	return errors.Join(cause, undo)
}

// copyAndPause continues the target's copy, or makes a new one.
func (m *move) copyAndPause(ctx context.Context) error {
	for pauses := 1; ; pauses++ {
		// The limit of a pause can interrupt a copier between noting a change and storing it, so each pause has a new one.
		if err := m.begin(ctx); err != nil {
			return err
		} else if err := m.catchUp(ctx); err != nil {
			return err
		}
		switch err := m.pause(ctx); {
		case !errors.Is(err, errOverdue):
			return err
		case pauses == maxPauses:
			return obstacle{fmt.Errorf("%d pauses exceeded their limit of %v (allow more with --max-pause or Config.MaxMovePause): %w", pauses, m.opts.MaxPause, err)}
		}
	}
}

// begin finds the obstacles that need no copy to be found, and takes the target to the state arriving.
func (m *move) begin(ctx context.Context) error {
	m.report(Checking, "")
	if err := m.refresh(ctx); err != nil {
		return err
	}
	if !m.to.is(tenancy.Arriving) {
		m.emptying = m.to.is(tenancy.Left)
		if err := m.to.empty(ctx); err != nil {
			return err
		}
		m.emptying = false
	}
	if err := refuseSegmentedWindows(ctx, m.from, m.to); err != nil {
		return err
	}
	m.heldAt = time.Time{}
	err := m.await(ctx, Checking, func() ([]progress.Work, error) {
		if err := m.refuseObstacles(ctx); err != nil {
			return nil, err
		} else if pending, err := m.from.pending(ctx, math.MaxInt64, erasureWork); len(pending) > 0 || err != nil {
			return pending, err
		}
		return m.to.pending(ctx, 0, progress.Unserved)
	})
	if err != nil {
		return err
	}
	if !m.to.is(tenancy.Arriving) {
		if err := m.to.become(ctx, tenancy.Arriving); err != nil {
			return err
		}
	}
	m.copier = &copier{from: m.from, to: m.to}
	m.copier.onPage = func(ctx context.Context) error {
		m.progress.Copied = max(m.copier.events.read, m.copier.events.stored)
		m.progress.Total = max(m.copier.events.total, m.progress.Copied)
		m.report(Copying, "")
		return m.holdErasures(ctx)
	}
	return m.copier.begin(ctx)
}

// refresh reads the tenant's state on the source, where an operator may have suspended or resumed it.
func (m *move) refresh(ctx context.Context) error {
	if err := m.from.Take(ctx); err != nil {
		return err
	} else if !m.from.is(tenancy.Active, tenancy.Suspended) {
		return obstacle{notMovable(m.from.State)}
	}
	m.to.inherit(m.from)
	return nil
}

// refuseObstacles returns an error for anything that cannot move.
func (m *move) refuseObstacles(ctx context.Context) error {
	if err := cmp.Or(m.to.refuse(ctx, progress.Subscribed), refuseUnmetNeeds(ctx, m.from, m.to), refuseMissingMirrors(ctx, m.from, m.to)); err != nil {
		return err
	}
	keys, err := m.from.blockedKeys(ctx)
	if err != nil {
		return err
	}
	return m.to.refuseKeys(ctx, keys)
}

// holdErasures keeps erasures from completing on the source while the target has a copy that they would miss.
func (m *move) holdErasures(ctx context.Context) error {
	if time.Since(m.heldAt) < erasureHold/10 {
		return nil
	}
	m.heldAt = time.Now()
	return m.from.HoldErasures(ctx, m.from.Pool, erasureHold)
}

// KeepErasuresHeld renews the source's hold on erasures, if it has one. Call it while the target cannot be reached.
func (s *Side) KeepErasuresHeld(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, UndoTimeout)
	defer cancel()
	return s.RenewErasureHold(ctx, s.Pool, erasureHold)
}

// catchUp copies while the tenant is served, until little is left, or the rounds no longer get shorter.
func (m *move) catchUp(ctx context.Context) error {
	for last := time.Duration(math.MaxInt64); ; {
		began := time.Now()
		if err := m.round(ctx); err != nil {
			return err
		}
		took := time.Since(began)
		if took <= min(shortRound, m.opts.MaxPause/4) || took >= last {
			return nil
		}
		last = took
	}
}

// round copies what the source has stored so far, and waits until the target's read models have applied it.
//
// The source's consumers come first. Each event that is copied has then either had its effects, or waits at a blocked key.
// A relay that is behind is also awaited here, where that costs no pause.
func (m *move) round(ctx context.Context) error {
	cut, err := m.from.cut(ctx)
	if err != nil {
		return err
	}
	err = m.await(ctx, Copying, func() ([]progress.Work, error) {
		return m.from.pending(ctx, cut.end, openAppends, progress.ViewsBehind, progress.SagasBehind, unreadMessages)
	})
	if err := cmp.Or(err, m.refuseObstacles(ctx)); err != nil {
		return err
	}
	if err := m.copier.copyThrough(ctx, cut); err != nil {
		return fmt.Errorf("copy: %w", err)
	}
	if err := m.await(ctx, CatchingUp, func() ([]progress.Work, error) { return m.copier.unapplied(ctx) }); err != nil {
		return fmt.Errorf("wait for the target's read models: %w", err)
	}
	return m.awaitMirrors(ctx)
}

// await is [awaitProgress] with reports.
func (m *move) await(ctx context.Context, phase Phase, check func() ([]progress.Work, error)) error {
	return awaitProgress(ctx, func() ([]progress.Work, error) {
		if err := m.holdErasures(ctx); err != nil {
			return nil, err
		}
		pending, err := check()
		if len(pending) > 0 {
			m.report(phase, describe(pending))
		}
		return pending, err
	})
}
