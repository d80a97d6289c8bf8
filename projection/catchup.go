package projection

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/base/safetext"
	"github.com/daybook-go/daybook/internal/projection/versions"
	"github.com/daybook-go/daybook/internal/projection/viewcheck"
	"github.com/daybook-go/daybook/internal/worker/consumer"
	"github.com/daybook-go/daybook/internal/worker/demand"
	"github.com/daybook-go/daybook/internal/worker/lease"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

// CatchUp applies the log up to the last event of token, but no further, and returns. Use it in programs that build a
// read model and exit, and in tests that inspect a read model at a known point. Services call [runner.Run] instead.
// Events that were applied earlier stay applied, and the zero token returns immediately. If another process runs a
// projection, CatchUp waits for that process.
//
// A version that is being built counts as complete at the token. If it has reached the active version, it becomes
// active before CatchUp returns, unless it has ManualSwitch. An inactive handler version cannot pass the active one.
//
// CatchUp also finishes a rebuild of the active version, or of one of its streams or tenants, and fails if that rebuild
// is blocked. It does not wait for a paused one.
//
// CatchUp returns the errors of [runner.Run] and [Waiter.WaitFor]. It waits for the retries of a failed event, and
// returns a [*ParkedError] if the event is parked. Partition keys that do not affect the token may remain blocked, and
// are left to the next runner.
func (r *runner) CatchUp(ctx context.Context, token eventstore.Token) error {
	if token.IsZero() {
		return nil
	}
	until := slices.MaxFunc(token.Marks(), func(a, b eventstore.Mark) int { return a.Position.Compare(b.Position) }).Position
	bounded, err := r.upTo(ctx, until)
	if err != nil || len(bounded.refs()) == 0 {
		return err
	}
	refs := make([]Named, len(r.defined))
	for i, d := range r.defined {
		refs[i] = named(d.ref)
	}

	running, stop := context.WithCancel(ctx)
	defer stop()
	waiting, stopWaiting := context.WithCancel(ctx)
	runErr := make(chan error, 1)
	go func() {
		runErr <- bounded.Run(running)
		stopWaiting() // ends the wait if the runner failed to start
	}()
	waiter := NewWaiter(r.pool, WaiterConfig{})
	waiter.catchingUp = true // the runner above performs the retries
	waitErr := waiter.WaitFor(waiting, token, refs...)
	if waitErr == nil {
		waitErr = bounded.endAt(waiting, until)
	}
	stop()
	if err := <-runErr; err != nil {
		return err
	}
	return waitErr
}

// catchUpBound says where the source ends for the workers of [runner.CatchUp].
type catchUpBound struct {
	until eventstore.Position
	// active has the highest checkpoint of each projection's active version. A shadow must reach it, even beyond until.
	// The map does not change once the workers run.
	active map[string]*atomic.Int64
}

// limit returns the part of source that the workers of b may read. A nil bound allows all of it.
func (c *catchUpBound) limit(source consumer.Source, b versions.Build) consumer.Source {
	switch {
	case c == nil:
		return source
	case !b.IsShadow():
		return consumer.UpTo(source, c.until)
	}
	return consumer.UpToRising(source, func() eventstore.Position {
		return eventstore.PositionAt(max(c.until.Ordinal(), c.active[b.Name].Load()))
	})
}

// upTo returns a runner whose source ends at until. Of the inline views, it has only those that are being rebuilt.
func (r *runner) upTo(ctx context.Context, until eventstore.Position) (*runner, error) {
	bound := &catchUpBound{until: until, active: map[string]*atomic.Int64{}}
	for _, ref := range r.refs() {
		bound.active[ref.Name] = new(atomic.Int64)
	}
	bounded := &runner{pool: r.pool, source: r.source, cfg: r.cfg, defined: r.defined, bound: bound}
	if len(r.inline) == 0 {
		return bounded, nil
	}
	rebuilds, err := r.rebuilds(ctx)
	for _, d := range r.inline {
		if slices.ContainsFunc(rebuilds, func(b pendingRebuild) bool { return b.active.Ref == registry.Ref(d.ref) }) {
			bounded.inline = append(bounded.inline, d)
		}
	}
	return bounded, err
}

// endAt waits for the other segments, for any due switch and for rebuilds, and makes the result readable.
func (r *runner) endAt(ctx context.Context, until eventstore.Position) error {
	asker := demand.Asker{DB: r.pool, Schema: r.refs()[0].Store}
	for delay := (backoff.Exponential{Min: time.Millisecond, Max: fastPoll}); ; delay.Sleep(ctx) {
		if s := r.supervisor.Load(); s != nil { // wait until Run has sent its first heartbeat
			done, err := versions.EndAt(ctx, r.pool, r.refs(), until.Ordinal())
			if done && err == nil {
				done, err = r.advanceRebuilds(ctx)
			} else if err == nil {
				asker.Reach(ctx, until.Ordinal(), r.asyncNames()...)
			}
			if done || err != nil {
				return err
			}
			s.pollSoon()
		} else if ctx.Err() != nil {
			return ctx.Err()
		}
	}
}

// pendingRebuild is an unfinished rebuild of an active version.
type pendingRebuild struct {
	active versions.Build
	shadow *versions.Build // nil if only a stream or a tenant is rebuilt
}

// rebuilds returns the rebuilds that CatchUp waits for.
func (r *runner) rebuilds(ctx context.Context) (pending []pendingRebuild, err error) {
	refs := r.refs()
	scopes, err := viewcheck.ListPending(ctx, r.pool, refs[0].Store) // first, because a scope can widen to a shadow
	if err != nil {
		return nil, err
	}
	all, err := versions.List(ctx, r.pool, refs[0].Store)
	if err != nil {
		return nil, err
	}
	for _, active := range all {
		if active.Role != versions.Active || !slices.Contains(refs, active.Ref) {
			continue
		}
		shadow, err := versions.DueShadow(ctx, r.pool, versions.Named(all, active.Name))
		if err != nil {
			return nil, err
		}
		scoped := slices.ContainsFunc(scopes, func(p viewcheck.Pending) bool { return p.Consumer == active.Name && p.Version == active.Version })
		if shadow != nil || scoped && active.State == "running" {
			pending = append(pending, pendingRebuild{active, shadow})
		}
	}
	return pending, nil
}

// advanceRebuilds lets each shadow end where its active version is. It reports whether all rebuilds have finished.
func (r *runner) advanceRebuilds(ctx context.Context) (done bool, err error) {
	rebuilds, err := r.rebuilds(ctx)
	for _, b := range rebuilds {
		if b.shadow == nil {
			continue
		}
		if cause := r.obstacleOf(*b.shadow); cause != "" {
			return false, fmt.Errorf("projection: catch up: the rebuild of %q version %d is blocked: %s; see `%s`",
				b.active.Name, b.active.Version, cause, safetext.Command("daybook projection show %s", b.active.Name))
		}
		if b.active.IsInline() {
			continue
		}
		end, err := versions.EndShadow(ctx, r.pool, b.active, *b.shadow)
		if err != nil {
			return false, err
		}
		r.bound.active[b.active.Name].Store(end)
	}
	return len(rebuilds) == 0, err
}

// obstacleOf returns why this runner cannot finish a shadow, or "".
func (r *runner) obstacleOf(shadow versions.Build) string {
	if shadow.Outdated {
		return versions.AwaitsNewerCode
	}
	stoppedHere := slices.ContainsFunc(r.snapshot(), func(b buildStatus) bool {
		return b.Ref == shadow.Ref && slices.ContainsFunc(b.Workers, func(w lease.Status) bool { return w.State == lease.Stopped })
	})
	if shadow.State == "stopped" && shadow.Runnable() && !stoppedHere { // this runner has yet to retry it
		return ""
	}
	return shadow.Blocked()
}
