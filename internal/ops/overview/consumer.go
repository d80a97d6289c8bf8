package overview

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/daybook-go/daybook/internal/ops/bulk"
	"github.com/daybook-go/daybook/internal/ops/statussql"
	"github.com/daybook-go/daybook/internal/versions"
	"github.com/daybook-go/daybook/internal/worker/registry"
	"github.com/daybook-go/daybook/internal/worker/retry"
)

// State is the current activity of a consumer.
type State string

// The states of a consumer.
const (
	Running    State = "running"
	Failing    State = "failing" // it has workers, but they keep failing or dying
	Rebuilding State = "rebuilding"
	Ready      State = "ready"     // built, and waiting for a manual switch
	NoWorker   State = "no worker" // at least one segment has no lease, even if there is no lag
	Waiting    State = "waiting"   // a build or shadow that no process runs; readers do not depend on it yet
	Blocked    State = "blocked"   // a build that cannot become active
	Paused     State = "paused"
	Stopped    State = "stopped"  // by an error
	Outgoing   State = "outgoing" // active but no longer deployed, while a deployed version catches up
	Retired    State = "retired"  // a previous version, a cancelled build, or retired by an operator
)

// Consumer is one version of a consumer, or its shadow, with the values of its segments combined.
type Consumer struct {
	Name    string `json:"name"`
	Version int    `json:"version"`
	// Shadow marks the rebuild of a version that stays active meanwhile.
	Shadow bool `json:"shadow,omitempty"`
	// Kind is "projection", "inline", "saga", "dispatcher", "relay" or "inbox".
	Kind string `json:"kind"`
	// Role is "active", "building" or "retired" for a projection, and empty for other kinds.
	Role  string `json:"role,omitempty"`
	State State  `json:"state"`
	// Reason may quote a handler's error.
	Reason string `json:"reason,omitempty"`
	// Checkpoint is the lowest checkpoint of all segments. Ahead is set if a checkpoint lies beyond the end of the log.
	Checkpoint int64 `json:"checkpoint"`
	Ahead      bool  `json:"ahead,omitempty"`
	// Lag counts the events of any type between the checkpoint and the safe head. For a consumer of a topic, it counts
	// that topic's messages.
	Lag Backlog `json:"lag"`
	// LagUnknown is set for an inbox, whose positions belong to another store.
	LagUnknown bool `json:"lag_unknown,omitempty"`
	// CatchUp is nil if unknown. See [Reading.Estimate].
	CatchUp *CatchUp `json:"catch_up,omitempty"`
	// Progress is the share of the log that a projection has passed, from 0 to 1.
	Progress float64  `json:"progress,omitempty"`
	Owners   []string `json:"owners"`
	// NoWorkerFor is the longest time that any segment has been without a worker.
	NoWorkerFor time.Duration `json:"no_worker_ns"`
	// DeadLetters wait for an operator, one per blocked key. Retrying counts the keys that are retried automatically.
	DeadLetters Backlog   `json:"dead_letters"`
	Retrying    int64     `json:"retrying"`
	Segments    []Segment `json:"segments"`

	deployed  bool // a process defines this version of a projection
	candidate bool // it runs, and can become active without an operator
	replaying bool // it has not reached its target, so its lag is as old as the events that it replays
	reported  bool // a live process reports on it
	restoring bool // it is retired and incomplete, but its code is deployed again and may read it

	// otherVersion is set for an active projection if another of its versions is deployed. After a rollback, that one may
	// be unable to read the log.
	otherVersion  int
	otherOutdated bool

	absentFor time.Duration // the time since the heartbeat of an inline projection has expired

	stopCause   string                             // why it has stopped, if a worker reports that
	failing     string                             // the cause for which its workers fail, or ""
	failure     struct{ messageType, text string } // of the first blocked key
	retryingFor time.Duration                      // the age of the oldest blocked key
	stalledFor  time.Duration                      // the longest time that a segment with lag has not advanced
}

// Segment is a range of partitions with its own lease and checkpoint.
type Segment struct {
	Number        int       `json:"number"`
	Owner         string    `json:"owner"`
	NoWorkerSince time.Time `json:"no_worker_since,omitzero"`
	Checkpoint    int64     `json:"checkpoint"`
	Lag           Backlog   `json:"lag"`
	BlockedKeys   int64     `json:"blocked_keys"`
}

// CatchUp is the time until a consumer reaches the safe head at the current rates.
type CatchUp struct {
	ETA   time.Duration `json:"eta_ns"`
	Never bool          `json:"never,omitempty"`
}

// String formats the estimate for display. It returns "-" for a nil receiver.
func (c *CatchUp) String() string {
	switch {
	case c == nil:
		return "-"
	case c.Never:
		return "not gaining"
	}
	return Span(c.ETA + time.Second - 1)
}

// InService reports whether the consumer is expected to make progress, now or after an operator's action.
func (c Consumer) InService() bool { return c.State != Retired && c.State != Outgoing }

// Working reports whether workers are processing the consumer.
func (c Consumer) Working() bool {
	return c.State == Running || c.State == Rebuilding || c.State == Ready
}

// ShowsLag reports whether to display lag, which is that of c or of one of its segments. Without a worker, zero lag would
// look healthy.
func (c Consumer) ShowsLag(lag Backlog) bool { return !c.LagUnknown && (c.Working() || lag.Count > 0) }

// needsNewerCode reports whether its workers have met an event that they cannot read.
func (c Consumer) needsNewerCode() bool { return c.Reason == registry.NeedsNewerCode }

func (c Consumer) expectsWorker() bool {
	return c.InService() && c.State != Paused && c.State != Stopped
}

// serving reports whether users depend on the consumer now, unlike on a build.
func (c Consumer) serving() bool { return c.Role == "" || c.Role == versions.Active }

func (c Consumer) isProjection() bool { return c.Kind == "projection" || c.Kind == "inline" }

// title names the consumer at the start of a sentence.
func (c Consumer) title() string {
	switch {
	case c.Shadow:
		return fmt.Sprintf("The rebuild of projection %s v%d", c.Name, c.Version)
	case c.isProjection():
		return fmt.Sprintf("Projection %s v%d", c.Name, c.Version)
	case c.Kind == "relay":
		return "The outbox relay"
	case c.Kind == "dispatcher":
		return "The command dispatcher"
	}
	return "Consumer " + c.Name
}

// keepingUp is the lag of a healthy consumer under load. It counts as caught up.
const keepingUp = 2 * time.Second

// Estimate sets each lagging consumer's time to catch up from its progress since an earlier reading. The slowest
// segment decides. Without a call of Estimate, CatchUp is known only for rebuilds and for consumers that keep up.
func (r *Reading) Estimate(earlier Reading) {
	seconds := r.At.Sub(earlier.At).Seconds()
	rate := func(from, to int64) float64 { return float64(r.Log.distance(from, to)) / seconds }
	for n := range r.Consumers {
		c := &r.Consumers[n]
		i := slices.IndexFunc(earlier.Consumers, func(o Consumer) bool {
			return o.Name == c.Name && o.Version == c.Version && o.Shadow == c.Shadow && len(o.Segments) == len(c.Segments)
		})
		if i < 0 || seconds <= 0 || !c.Working() || c.Lag.Age < keepingUp {
			continue
		}
		var slowest CatchUp
		for k, s := range c.Segments {
			if s.Lag.Age < keepingUp {
				continue
			}
			e := retry.Drain(r.Log.distance(s.Checkpoint, r.Log.SafeHead), 1,
				rate(earlier.Consumers[i].Segments[k].Checkpoint, s.Checkpoint), rate(earlier.Log.SafeHead, r.Log.SafeHead))
			slowest = CatchUp{max(slowest.ETA, e.ETA), slowest.Never || e.Never}
		}
		switch {
		case !slowest.Never:
			c.CatchUp = &slowest
		case c.CatchUp == nil: // a rebuild keeps its own estimate, because one of its batches can outlast the interval
			c.CatchUp = &CatchUp{Never: true}
		}
	}
}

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
