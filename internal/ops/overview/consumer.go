package overview

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/daybook-go/daybook/internal/projection/versions"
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
	Shadow bool          `json:"shadow,omitempty"`
	Kind   registry.Kind `json:"kind"`
	// Role is "active", "building" or "retired" for a projection, and empty for other kinds.
	Role  string `json:"role,omitempty"`
	State State  `json:"state"`
	// Reason may quote a handler's error.
	Reason string `json:"reason,omitempty"`
	// Checkpoint is the lowest checkpoint of all segments. Ahead is set if a checkpoint lies beyond the end of the log.
	Checkpoint int64 `json:"checkpoint"`
	Ahead      bool  `json:"ahead,omitempty"`
	// Lag counts the events of any type between the checkpoint and the safe head. For a consumer of a topic, it counts
	// that topic's messages. For the dispatcher, it includes the commands that wait in their table.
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
	// TenantsBehind lists the tenants that have a backlog of their own, oldest first. Lag does not include those.
	TenantsBehind []TenantBacklog `json:"tenants_behind,omitempty"`

	deployed  bool // a process defines this version of a projection
	candidate bool // it runs, and can become active without an operator
	replaying bool // it has not reached its target, so its lag is as old as the events that it replays
	reported  bool // a live process reports on it
	restoring bool // it is retired and incomplete, but its code is deployed again and may read it

	// otherVersion is set for an active projection if another of its versions is deployed. After a rollback, that one may
	// be unable to read the log.
	otherVersion  int
	otherOutdated bool

	missingVersion int // the newest version of a saga, if only processes that lack it are running

	absentFor time.Duration // the time since the heartbeat of an inline projection has expired

	// Of the dispatcher's lag, waiting counts the commands in the table. unintended is the part that no limit or pause
	// holds, and unexplained the part that only needs a worker, or is outside the table.
	waiting                 int64
	unintended, unexplained Backlog

	retriesSuspended bool // it retries messages, and all belong to suspended tenants

	stopCause   string                             // why it has stopped, if a worker reports that
	failing     string                             // the cause for which its workers fail, or ""
	failure     struct{ messageType, text string } // of the first blocked key
	mostFailed  failingTenant
	held        []heldCommit
	retryingFor time.Duration // the age of the oldest blocked key
	stalledFor  time.Duration // the longest time that a segment with lag has not advanced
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

// title names the consumer at the start of a sentence.
func (c Consumer) title() string {
	switch {
	case c.Shadow:
		return fmt.Sprintf("The rebuild of projection %s v%d", c.Name, c.Version)
	case c.Kind.IsProjection():
		return fmt.Sprintf("Projection %s v%d", c.Name, c.Version)
	}
	return cmp.Or(c.Kind.Title(), "Consumer "+c.Name)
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
		if c.waiting > 0 { // its checkpoint has passed them
			c.CatchUp = c.estimateWaiting(earlier.Consumers[i], seconds)
			continue
		}
		var slowest CatchUp
		for k, s := range c.Segments {
			if s.Lag.Age < keepingUp {
				continue
			}
			e := retry.Drain(r.Log.distance(s.Checkpoint, r.Log.SafeHead),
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
