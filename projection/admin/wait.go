package admin

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/projection/versions"
	"github.com/daybook-go/daybook/internal/worker/service"
)

// Wait waits until the pending build is active or ready for a manual switch, and the active version is complete.
// It calls progress, unless that is nil, several times a second.
//
// It fails if the build is cancelled, paused, stopped or blocked, and after 30 seconds without a worker or database.
// Cancelling ctx does not cancel the build.
func (p *Projections) Wait(ctx context.Context, name string, progress func(Status)) error {
	return p.withBuilds(ctx, "wait for", name, func(builds []versions.Build) error {
		before, _ := versions.ActiveOf(builds)
		awaited, pending := versions.Pending(builds)
		if !pending {
			awaited = before
		}
		if err := versions.RetrySwitches(ctx, p.pool, builds, awaited.Ref); err != nil {
			return err
		}
		var switcher versions.Switcher
		checkpoint := awaited.Checkpoint
		return poll(ctx, awaited, func() (done, hasWorker bool, err error) {
			builds, err := versions.List(ctx, p.pool, p.schema, name)
			if err != nil {
				return false, false, err
			}
			b, err := findAwaited(builds, awaited, before)
			if err != nil {
				return false, false, err
			}
			if progress != nil {
				status, err := p.describe(ctx, b)
				if err != nil {
					return false, false, err
				}
				progress(status[0])
			}
			switch {
			case b.Role == versions.Active && b.Complete:
				return true, true, nil
			case b.Blocked() != "":
				return false, false, fmt.Errorf("version %d: %s", b.Number(), b.Blocked())
			case b.Intent == versions.Requested && !b.IsShadow(): // a version that has caught up needs no worker for the switch
				_, err = switcher.Step(ctx, p.pool, builds)
			}
			hasWorker, checkpoint = b.Live || b.Checkpoint != checkpoint, b.Checkpoint
			return awaitsSwitch(b), hasWorker, err
		})
	})
}

// findAwaited returns the current state of the awaited build. A finished shadow has become part of the active version.
func findAwaited(builds []versions.Build, awaited, activeBefore versions.Build) (versions.Build, error) {
	b, found := versions.Find(builds, awaited.Version)
	active, _ := versions.ActiveOf(builds)
	next, _ := versions.Pending(builds)
	switch {
	case !found && active.Version == awaited.Number() && active.Generation != activeBefore.Generation:
		return active, nil
	case found && (b.Role == versions.Active || b.IsShadow() || b.Version == next.Version):
		return b, nil
	}
	return b, fmt.Errorf("the build of version %d was cancelled or superseded; version %d is active", awaited.Number(), active.Version)
}

const maxWithoutWorker = 30 * time.Second

// poll calls step until it is done or fails. It tolerates a limited time without a worker for b or without the database.
func poll(ctx context.Context, b versions.Build, step func() (done, hasWorker bool, err error)) error {
	lastSeen := time.Now()
	for delay := (backoff.Exponential{Min: 10 * time.Millisecond, Max: 200 * time.Millisecond}); ; {
		switch done, hasWorker, err := step(); {
		case done || err != nil && !service.Unavailable(err):
			return err
		case hasWorker:
			lastSeen = time.Now()
		case time.Since(lastSeen) >= maxWithoutWorker:
			return cmp.Or(err, fmt.Errorf("no worker has run version %d for %v: start a process with that version", b.Number(), maxWithoutWorker))
		}
		if !delay.Sleep(ctx) {
			return ctx.Err()
		}
	}
}
