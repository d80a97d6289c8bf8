package overview

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/evolution/shapecheck"
	"github.com/daybook-go/daybook/internal/projection/versions"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/tenantsql"
	"github.com/daybook-go/daybook/internal/worker/parking"
	"github.com/daybook-go/daybook/internal/worker/progress"
	"github.com/daybook-go/daybook/internal/worker/registry"
	"github.com/daybook-go/daybook/internal/worker/report"
)

func (r *reader) readConsumers(ctx context.Context) error {
	if i := slices.IndexFunc(r.unread, func(u unreadPart) bool { return u.name == PartLog || u.name == PartConsumers }); i >= 0 {
		return r.unread[i].err
	}
	sql, args := progress.Query{Schema: r.Schema, Builds: true, Blocked: true, Lag: progress.Bounded, UpTo: r.Log.SafeHead}.Statement()
	stored, err := progress.Collect(r.query(ctx, sql, args...))
	if err != nil {
		return err
	}
	slices.SortFunc(stored, func(a, b progress.Consumer) int { // a shadow follows its version
		return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.Number(), b.Number()), cmp.Compare(b.Version, a.Version))
	})
	all := make([]Consumer, len(stored))
	for i, p := range stored {
		all[i], err = r.combineSegments(ctx, p)
		if err != nil {
			return err
		}
	}
	r.Consumers, r.noRelay = all, true
	r.markDeployments()
	if slices.ContainsFunc(stored, func(p progress.Consumer) bool { return p.Blocked().Draining > 0 }) {
		if err := r.readTenantBacklogs(ctx); err != nil {
			return err
		}
	}
	if err := r.markMissingVersions(ctx); err != nil {
		return err
	}
	for _, c := range r.Consumers {
		if c.InService() {
			r.DeadLetters.add(c.DeadLetters)
		}
		if c.Kind == registry.Relay {
			r.Outbox.add(c.Lag)
			r.noRelay = false
		}
	}
	return r.readUnconsumed(ctx)
}

// markDeployments finds the active versions that another version is replacing. After a rollback, that is a retired one.
func (r *reader) markDeployments() {
	for i := range r.Consumers {
		c := &r.Consumers[i]
		for _, o := range r.Consumers {
			if c.Role != versions.Active || o.Name != c.Name || o.Version == c.Version || !o.deployed {
				continue
			}
			c.otherVersion, c.otherOutdated = o.Version, o.needsNewerCode()
			// An inline version with an empty queue needs no worker, unless the deployed code has a version that is behind.
			if c.Kind == registry.Inline && c.State == Running && !c.deployed && o.Role == versions.Retired && (c.otherOutdated || o.queuedFor() > 0) {
				c.State, c.NoWorkerFor, c.CatchUp = NoWorker, c.absentFor, nil
			}
		}
		if c.State != NoWorker || c.deployed {
			continue
		}
		replaces := func(o Consumer) bool { return o.Name == c.Name && (o.Version > c.Version || o.Working()) }
		if c.Kind == registry.Inbox && slices.ContainsFunc(r.Consumers, replaces) { // its versions have no roles
			c.State = Retired
		}
		// An inline version records no progress, so only the age of its queue shows that it is not catching up.
		catchesUp := func(o Consumer) bool {
			return o.Name == c.Name && o.candidate && min(o.queuedFor(), c.NoWorkerFor) < lagLimit
		}
		if next := slices.IndexFunc(r.Consumers, catchesUp); next >= 0 {
			c.State, r.Consumers[next].State = Outgoing, Rebuilding
		}
	}
}

// markMissingVersions finds the sagas whose processes lack the newest version: they take the replies, but not the events.
func (r *reader) markMissingVersions(ctx context.Context) error {
	for i := range r.Consumers {
		c := &r.Consumers[i]
		saga, isReplies := registry.SagaOf(c.Name)
		if c.Kind != registry.Saga || isReplies || c.State != NoWorker || c.needsNewerCode() {
			continue
		}
		if replies := r.findConsumer(registry.SagaReplies(saga), c.Version); replies == nil || replies.State != Running {
			continue
		}
		newest, err := shapecheck.NewestSagaVersion(ctx, r.tx, r.Schema, saga)
		if err != nil {
			return err
		}
		if newest > 1 { // otherwise no older version can be running
			c.missingVersion = newest
		}
	}
	return nil
}

// queuedFor returns the age of the oldest event that waits for a built inline view, or 0.
func (c Consumer) queuedFor() time.Duration {
	if c.Kind != registry.Inline || c.replaying {
		return 0
	}
	return c.Lag.Age
}

// combineSegments counts the lag of p's segments, and derives the state of the whole consumer.
func (r *reader) combineSegments(ctx context.Context, p progress.Consumer) (Consumer, error) {
	segments := p.Listed(r.Log.SafeHead)
	c := Consumer{
		Name: p.Name, Version: p.Number(), Shadow: p.IsShadow(), Kind: p.Kind, Role: p.Build.Role,
		State: State(p.State), Reason: p.ReasonOf(segments[0]), LagUnknown: p.Kind.IsForeign(), Owners: pgsql.NotNull(p.Workers()),
		deployed: p.Build.Deployed,
	}
	c.replaying = slices.ContainsFunc(segments, func(s progress.Segment) bool { return s.Checkpoint < p.Build.Target })
	r.describeBuild(&c, &segments[0])
	c.Checkpoint = segments[0].Checkpoint
	for _, s := range segments {
		lag, err := r.backlog(r.counter().Count(ctx, p, s))
		if err != nil {
			return c, err
		}
		if !s.NoWorkerSince.IsZero() && c.Working() {
			c.State = NoWorker
		}
		if p.Kind.HoldsLeases() {
			c.stalledFor = max(c.stalledFor, min(lag.Age, r.age(latest(s.CommittedAt, p.Since))))
		}
		c.Checkpoint = min(c.Checkpoint, s.Checkpoint)
		c.Ahead = c.Ahead || !c.LagUnknown && s.Checkpoint > r.Log.end
		c.Reason = cmp.Or(c.Reason, p.ReasonOf(s))
		c.Lag.add(lag)
		c.NoWorkerFor = max(c.NoWorkerFor, r.age(s.NoWorkerSince))
		c.Segments = append(c.Segments, Segment{
			Number: s.Number, Owner: s.Worker, NoWorkerSince: s.NoWorkerSince, Checkpoint: s.Checkpoint, Lag: lag, BlockedKeys: s.Blocked.Total(),
		})
	}
	if c.Lag.Estimated { // the errors of the segments can add up
		c.Lag.Count = min(c.Lag.Count, r.Log.distance(c.Checkpoint, r.Log.SafeHead))
	}
	if c.Kind == registry.Dispatcher {
		r.addWaiting(&c)
	}
	if !c.Kind.HoldsLeases() { // its next event or its heartbeat gives the time
		if c.absentFor = r.age(latest(p.Build.SeenUntil, p.Since)); c.needsNewerCode() {
			c.NoWorkerFor = c.Lag.Age
		} else if c.State == NoWorker {
			c.NoWorkerFor = c.absentFor
		}
	}
	blocked := p.Blocked()
	c.DeadLetters = Backlog{Count: blocked.Parked, Age: r.age(blocked.ParkedSince)}
	c.Retrying = blocked.Retrying
	c.retryingFor = r.age(blocked.Since)
	if c.DeadLetters.Count+c.Retrying > 0 {
		if err := r.row(ctx, failureSQL, []any{p.Name, p.Version, c.DeadLetters.Count > 0}, &c.failure.messageType, &c.failure.text); err != nil {
			return c, err
		}
		var err error
		if c.held, err = r.readHeldCommits(ctx, p.Name, p.Version); err != nil {
			return c, err
		}
		most := &c.mostFailed
		if err := r.row(ctx, failingTenantSQL, []any{p.Name, p.Version}, &most.name, &most.letters, &most.alone); err != nil {
			return c, err
		}
	}
	if c.Retrying > 0 && r.Tenants[tenancy.Suspended].Count > 0 {
		if err := r.row(ctx, retriesSuspendedSQL, []any{p.Name, p.Version}, &c.retriesSuspended); err != nil {
			return c, err
		}
	}
	if !slices.ContainsFunc(segments, func(s progress.Segment) bool { return s.Retirement == "" }) {
		if err := r.retire(ctx, &c, segments[0].Retirement); err != nil {
			return c, err
		}
	}
	r.finishConsumer(&c, p.Build.Intent)
	return c, nil
}

func latest(times ...time.Time) time.Time { return slices.MaxFunc(times, time.Time.Compare) }

const failureSQL = `
SELECT coalesce(min(type), ''), coalesce(min(left(errors[1], 1000)), '') FROM (
  SELECT type, errors FROM (` + parking.OpenSQL + `) l WHERE consumer = $1 AND version = $2 AND (state = 'parked') = $3
   ORDER BY topic, sequence, position LIMIT 1) l`

var retriesSuspendedSQL = `
SELECT coalesce(bool_and(` + tenantsql.StateSQL("l.tenant") + ` = 'suspended'), false)
  FROM (SELECT DISTINCT tenant FROM (` + parking.OpenSQL + `) l WHERE consumer = $1 AND version = $2 AND state = 'retrying') l`

// retire applies an operator's retirement, unless messages wait that only this relay or dispatcher can deliver.
func (r *reader) retire(ctx context.Context, c *Consumer, note string) (err error) {
	if c.Kind == registry.Relay { // commands and replies need no relay
		c.Lag, err = r.backlog(r.counter().SampleOutbox(ctx, false, c.Name))
	}
	if c.Lag.Count > 0 {
		c.Reason = "retired, but still needed for " + c.Lag.describe("undelivered message")
	} else {
		c.State, c.Reason = Retired, note
	}
	return err
}

// describeBuild adds the status from projection/admin, which is the only source of an inline projection's checkpoint.
func (r *reader) describeBuild(c *Consumer, first *progress.Segment) {
	for _, p := range r.projections {
		if p.Name != c.Name || p.Version != c.Version || (p.Role == "shadow") != c.Shadow {
			continue
		}
		state := State(p.State)
		if c.State == Running && state != Running && (state != NoWorker || !c.Kind.HoldsLeases()) { // otherwise the leases decide
			c.State, c.Reason = state, cmp.Or(c.Reason, p.Reason)
		}
		if p.ETA > 0 {
			c.CatchUp = &CatchUp{ETA: p.ETA}
		}
		if c.Kind == registry.Inline && p.Applied < p.Head {
			first.Checkpoint = p.Applied
			c.replaying = state == Rebuilding
		}
	}
}

// finishConsumer derives the values that depend on all segments.
func (r *reader) finishConsumer(c *Consumer, intent string) {
	inactive := c.Role == versions.Building || c.Role == versions.Retired
	c.candidate = inactive && !c.Shadow && c.Working() && (c.deployed || len(c.Owners) > 0) && (intent == versions.Auto || intent == versions.Requested)
	c.restoring = c.Role == versions.Retired && intent != versions.Requested && c.replaying && (c.State == Rebuilding || c.State == NoWorker && c.deployed)
	switch {
	case c.restoring:
		c.State = Rebuilding
	case inactive && intent == versions.Rejected,
		c.Role == versions.Retired && intent != versions.Requested,
		c.Kind == registry.Saga && c.State == Paused && registry.NoteOf(c.Reason) == registry.Retired:
		c.State = Retired
	case inactive && c.State == NoWorker:
		c.State = Waiting
	}
	switch {
	case !c.Working() || c.LagUnknown:
		c.CatchUp = nil
	case c.CatchUp == nil && c.Lag.Age < keepingUp:
		c.CatchUp = &CatchUp{}
	}
	if c.Kind.IsProjection() {
		c.Progress = 1 - float64(r.Log.distance(r.passedBy(c), r.Log.SafeHead))/float64(max(r.Log.distance(0, r.Log.SafeHead), 1))
	}
}

// passedBy returns the position that a projection has passed. A rebuild may be far ahead of its checkpoint in memory.
func (r *reader) passedBy(c *Consumer) int64 {
	if c.State != Rebuilding {
		return c.Checkpoint
	}
	version := c.Version
	if c.Shadow {
		version = -version
	}
	folded := report.FoldedBy(r.Processes, c.Name, version, len(c.Segments))
	return max(c.Checkpoint, min(folded.Through, r.Log.SafeHead-1)) // only a commit reaches the head
}
