package overview

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"github.com/daybook-go/daybook/internal/ops/bulk"
	"github.com/daybook-go/daybook/internal/ops/statussql"
	"github.com/daybook-go/daybook/internal/versions"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

// segmentRow is a row of segmentsSQL. The version of a shadow is negative.
type segmentRow struct {
	Segment
	name, kind, reason, source, role, intent string
	state                                    State
	version, first, last                     int
	oldest, seen, advanced                   time.Time
	retirement                               string
	deployed, replaying                      bool
}

// segmentsSQL reads one row per segment. After a resume or switch, a process with a heartbeat has 15 seconds to take
// the leases before they count as missing. A switch revokes leases without recording the time, so the version's last
// heartbeat is used instead.
const segmentsSQL = `
SELECT s.consumer, s.version, s.kind, s.state, s.reason, s.segment, s.owner, s.floor, s.oldest, s.parked,
       CASE WHEN g.expires_at = '-infinity' AND s.state = 'running' AND v.seen_until > now()
             AND greatest(s.no_worker, (SELECT max(o.retired_at) FROM {schema}.projection_versions o WHERE o.consumer = s.consumer))
               > now() - interval '15 seconds' THEN NULL
            WHEN g.expires_at = '-infinity' AND v.role IS NOT NULL THEN greatest(s.no_worker, least(v.seen_until, now())) ELSE s.no_worker END,
       c.source, coalesce(g.first_partition, 0), coalesce(g.last_partition, 2147483647),
       coalesce(v.role, ''), coalesce(v.intent, ''), coalesce(v.seen_until > now(), false), greatest(v.seen_until, s.since),
       CASE WHEN s.owner = '' AND g.owner LIKE '` + registry.RetiredBy + `%' THEN g.owner ELSE '' END,
       coalesce(s.floor < v.target, false), greatest(g.committed_at, CASE WHEN g.segment IS NOT NULL THEN s.since END)
  FROM (` + statussql.Consumers + `) s(consumer, version, kind, segment, state, reason, since, owner, floor, oldest, parked, no_worker)
  JOIN {schema}.consumers c USING (consumer, version)
  LEFT JOIN {schema}.segments g USING (consumer, version, segment)
  LEFT JOIN {schema}.projection_versions v USING (consumer, version)
 ORDER BY s.consumer, abs(s.version), s.version DESC, s.segment`

func (r *reader) readConsumers(ctx context.Context) error {
	if i := slices.IndexFunc(r.unread, func(u unreadPart) bool { return u.name == PartLog || u.name == PartConsumers }); i >= 0 {
		return r.unread[i].err
	}
	rows, err := bulk.Collect(r.query(ctx, segmentsSQL, r.Log.SafeHead), func(s *segmentRow) []any {
		return []any{&s.name, &s.version, &s.kind, &s.state, &s.reason, &s.Number, &s.Owner, &s.Checkpoint, &s.oldest, &s.BlockedKeys,
			&s.NoWorkerSince, &s.source, &s.first, &s.last, &s.role, &s.intent, &s.deployed, &s.seen, &s.retirement, &s.replaying, &s.advanced}
	})
	if err != nil {
		return err
	}
	all := []Consumer{}
	for len(rows) > 0 {
		n := 1
		for n < len(rows) && rows[n].name == rows[0].name && rows[n].version == rows[0].version {
			n++
		}
		c, err := r.combineSegments(ctx, rows[:n])
		if err != nil {
			return err
		}
		all, rows = append(all, c), rows[n:]
	}
	r.Consumers, r.noRelay = all, true
	r.markDeployments()
	for _, c := range r.Consumers {
		if c.InService() {
			r.DeadLetters.add(c.DeadLetters)
		}
		if c.Kind == "relay" {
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
			if c.Kind == "inline" && c.State == Running && !c.deployed && o.Role == versions.Retired && (c.otherOutdated || o.queuedFor() > 0) {
				c.State, c.NoWorkerFor, c.CatchUp = NoWorker, c.absentFor, nil
			}
		}
		if c.State != NoWorker || c.deployed {
			continue
		}
		replaces := func(o Consumer) bool { return o.Name == c.Name && (o.Version > c.Version || o.Working()) }
		if c.Kind == "inbox" && slices.ContainsFunc(r.Consumers, replaces) { // its versions have no roles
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

// queuedFor returns the age of the oldest event that waits for a built inline view, or 0.
func (c Consumer) queuedFor() time.Duration {
	if c.Kind != "inline" || c.replaying {
		return 0
	}
	return c.Lag.Age
}

// combineSegments builds one consumer from the rows of its segments.
func (r *reader) combineSegments(ctx context.Context, rows []segmentRow) (Consumer, error) {
	first := &rows[0]
	c := Consumer{
		Name: first.name, Version: max(first.version, -first.version), Shadow: first.version < 0, Kind: first.kind, Role: first.role,
		State: first.state, Reason: first.reason, LagUnknown: first.kind == "inbox", Owners: []string{},
		deployed: first.deployed,
	}
	r.describeBuild(&c, first)
	c.Checkpoint = slices.MinFunc(rows, func(a, b segmentRow) int { return cmp.Compare(a.Checkpoint, b.Checkpoint) }).Checkpoint
	for _, s := range rows {
		if !c.LagUnknown {
			if err := r.readLag(ctx, &s, c.Checkpoint, max(maxCounted/len(rows), minCounted)); err != nil {
				return c, err
			}
			c.Ahead = c.Ahead || s.Checkpoint > r.Log.end
		}
		if s.Owner == "hold" || s.Owner == "operator" { // reservations, not workers
			s.Owner = ""
		}
		if s.Owner != "" && !slices.Contains(c.Owners, s.Owner) {
			c.Owners = append(c.Owners, s.Owner)
		}
		if !s.NoWorkerSince.IsZero() && c.Working() {
			c.State = NoWorker
		}
		c.Reason = cmp.Or(c.Reason, s.reason)
		c.Lag.add(s.Lag)
		c.replaying, c.stalledFor = c.replaying || s.replaying, max(c.stalledFor, min(s.Lag.Age, r.age(s.advanced)))
		c.NoWorkerFor = max(c.NoWorkerFor, r.age(s.NoWorkerSince))
		c.Segments = append(c.Segments, s.Segment)
	}
	if c.Lag.Estimated { // the errors of the segments can add up
		c.Lag.Count = min(c.Lag.Count, r.Log.distance(c.Checkpoint, r.Log.SafeHead))
	}
	if c.Kind == "inline" { // it has no lease, so its next event or its heartbeat gives the time
		if c.absentFor = r.age(first.seen); c.needsNewerCode() {
			c.NoWorkerFor = c.Lag.Age
		} else if c.State == NoWorker {
			c.NoWorkerFor = c.absentFor
		}
	}
	for _, l := range r.deadLetters {
		if l.Consumer == first.name && l.Version == first.version {
			c.DeadLetters, c.Retrying = Backlog{Count: l.Parked, Age: r.age(l.OldestParked)}, l.Retrying
			c.retryingFor = r.age(l.Oldest)
		}
	}
	if c.DeadLetters.Count+c.Retrying > 0 {
		if err := r.row(ctx, failureSQL, []any{first.name, first.version, c.DeadLetters.Count > 0}, &c.failure.messageType, &c.failure.text); err != nil {
			return c, err
		}
	}
	if !slices.ContainsFunc(rows, func(s segmentRow) bool { return s.retirement == "" }) {
		if err := r.retire(ctx, &c, first.retirement); err != nil {
			return c, err
		}
	}
	r.finishConsumer(&c, first.intent)
	return c, nil
}

const failureSQL = `
SELECT coalesce(min(type), ''), coalesce(min(left(errors[1], 1000)), '') FROM (
  SELECT type, errors FROM {schema}.letters WHERE consumer = $1 AND version = $2 AND state IN ('retrying', 'parked') AND (state = 'parked') = $3
   ORDER BY topic, sequence, position LIMIT 1) l`

// retire applies an operator's retirement, unless messages wait that only this relay or dispatcher can deliver.
func (r *reader) retire(ctx context.Context, c *Consumer, note string) (err error) {
	if c.Kind == "relay" { // commands and replies need no relay
		c.Lag, err = r.sampleOutbox(ctx, false, c.Name)
	}
	if c.Lag.Count > 0 {
		c.Reason = "retired, but still needed for " + c.Lag.describe("undelivered message")
	} else {
		c.State, c.Reason = Retired, note
	}
	return err
}

// describeBuild adds the status from projection/admin, which is the only source of an inline projection's checkpoint.
func (r *reader) describeBuild(c *Consumer, row *segmentRow) {
	for _, p := range r.projections {
		if p.Name != c.Name || p.Version != c.Version || (p.Role == "shadow") != c.Shadow {
			continue
		}
		state := State(p.State)
		if c.State == Running && state != Running && (state != NoWorker || c.Kind == "inline") { // otherwise the leases decide
			c.State, c.Reason = state, cmp.Or(c.Reason, p.Reason)
		}
		if p.ETA > 0 {
			c.CatchUp = &CatchUp{ETA: p.ETA}
		}
		if c.Kind == "inline" && p.Applied < p.Head {
			row.Checkpoint, row.replaying = p.Applied, state == Rebuilding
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
		c.Kind == "saga" && c.State == Paused && strings.HasPrefix(c.Reason, "retired by "):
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
	if c.isProjection() {
		c.Progress = 1 - float64(r.Log.distance(c.Checkpoint, r.Log.SafeHead))/float64(max(r.Log.distance(0, r.Log.SafeHead), 1))
	}
}
