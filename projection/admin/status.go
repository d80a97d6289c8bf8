package admin

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/daybook-go/daybook/internal/base/safetext"
	"github.com/daybook-go/daybook/internal/projection/versions"
	"github.com/daybook-go/daybook/internal/store/eventlog"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/progress"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

// Status describes one version of a projection, or a rebuild of that version.
type Status struct {
	Name    string `json:"name"`
	Version int    `json:"version"`
	// Kind is "view", "handlers", "window", "inline view" or "inline handlers".
	Kind string `json:"kind"`
	// Role is "active", "building", "retired", or "shadow" for a rebuild of the active version.
	Role string `json:"role"`
	// State is "running", "rebuilding", "ready" (for a manual switch), "no worker", "blocked", "paused" or "stopped".
	// The progress of [Projections.Verify] has the state "verifying".
	State    string `json:"state"`
	Reason   string `json:"reason"`
	Segments int    `json:"segments"`
	// Owners are the workers that hold a segment.
	Owners []string `json:"owners"`
	// Deployed reports whether a running worker process has this version, also while it is paused.
	Deployed bool `json:"deployed"`
	// Parked is the number of blocked partition keys.
	Parked int `json:"parked"`
	// Throttle is the limit of a rebuild in events per second, or 0.
	Throttle int `json:"throttle"`
	// Applied is the lowest checkpoint, and Head the end of the log.
	Applied int64 `json:"applied"`
	Head    int64 `json:"head"`
	// Folded is the position up to which a rebuilding view has folded events in memory, or 0 if it is not ahead of Applied.
	// A crash loses that progress.
	Folded int64 `json:"folded,omitempty"`
	// Rate is the speed of a build in log positions per second, and ETA the time until it reaches the current Head.
	// Both are 0 if unknown.
	Rate float64       `json:"rate"`
	ETA  time.Duration `json:"eta_ns"`
	// Allowed lists the operations that apply to this version now: "pause", "resume", "rebuild", "verify", "switch",
	// "rollback" (to it) and "cancel". Ignore it in progress reports.
	Allowed []string `json:"allowed,omitempty"`
	// Window is set by [Projections.Show] for the kind "window".
	Window *Window `json:"window,omitempty"`
	// Rebuilds lists the unfinished rebuilds with a [Scope], oldest first. It is empty in progress reports.
	Rebuilds []PendingRebuild `json:"rebuilds,omitempty"`
}

// List returns all versions of all projections, ordered by name and version. A shadow comes first.
func (p *Projections) List(ctx context.Context) (all []Status, err error) {
	builds, err := p.builds(ctx)
	if err == nil && p.refresh(ctx, builds) {
		builds, err = p.builds(ctx)
	}
	if err == nil {
		all, err = p.describe(ctx, builds...)
	}
	if err == nil {
		err = p.addRebuilds(ctx, builds, all)
	}
	if err != nil {
		return nil, fmt.Errorf("projection: list: %w", err)
	}
	return all, nil
}

// Show is [Projections.List] for one projection. It also reads [Status.Window].
func (p *Projections) Show(ctx context.Context, name string) (all []Status, err error) {
	err = p.withBuilds(ctx, "show", name, func(builds []versions.Build) (err error) {
		if p.refresh(ctx, builds) {
			if builds, err = p.builds(ctx, name); err != nil {
				return err
			}
		}
		all, err = p.describe(ctx, builds...)
		if err == nil {
			err = p.addRebuilds(ctx, builds, all)
		}
		for i, b := range builds {
			if err == nil && b.IsWindow() {
				all[i].Window, err = p.readWindow(ctx, b)
			}
		}
		return err
	})
	return all, err
}

// refresh lets resting builds store their progress. It reports whether builds is out of date.
func (p *Projections) refresh(ctx context.Context, builds []versions.Build) bool {
	var names []string
	for _, b := range builds {
		if b.Role == versions.Active && len(b.Owners) > 0 {
			names = append(names, b.Name)
		}
	}
	return len(names) > 0 && progress.Refresh(ctx, p.pool, p.schema, names...)
}

func (p *Projections) describe(ctx context.Context, builds ...versions.Build) ([]Status, error) {
	var head int64
	if err := p.pool.QueryRow(ctx, pgsql.Expand("SELECT "+eventlog.EndSQL, p.schema)).Scan(&head); err != nil {
		return nil, err
	}
	all := make([]Status, len(builds))
	for i, b := range builds {
		named, end := versions.Named(builds, b.Name), head
		for _, other := range named { // a checkpoint also advances over outbox messages, which may follow the last event
			end = max(end, other.Checkpoint)
		}
		all[i] = statusOf(b, end)
		all[i].Allowed = versions.Allowed(named, b)
	}
	p.addFolded(ctx, builds, all)
	return all, nil
}

func statusOf(b versions.Build, head int64) Status {
	s := Status{
		Name: b.Name, Version: b.Number(), Kind: "handlers", Role: b.Role, State: b.State, Reason: cmp.Or(b.Reason, b.Problem, versions.SegmentNote(b)),
		Segments: b.Segments, Owners: pgsql.NotNull(b.Owners), Deployed: b.Live, Parked: b.Parked, Throttle: b.Throttle, Applied: b.Checkpoint, Head: max(head, b.Checkpoint),
	}
	if b.IsView() {
		s.Kind = "view"
	} else if b.IsWindow() {
		s.Kind = "window"
	}
	if b.IsInline() {
		s.Kind = "inline " + s.Kind
	}
	if b.IsShadow() {
		s.Role = "shadow"
	}
	caughtUp := b.IsInline() && b.Complete && !b.HasPending && (b.UsesQueue || b.Role == versions.Active)
	if caughtUp {
		s.Applied = s.Head
	} else if b.Complete && b.HasPending && b.UsesQueue {
		s.Applied = b.FirstPending - 1
	}
	switch {
	case b.State != "running":
	case b.Blocked() != "":
		s.State = "blocked"
	case b.Outdated:
		s.State, s.Reason = "no worker", registry.NeedsNewerCode
	case awaitsSwitch(b):
		s.State, s.Reason = "ready", "run `"+safetext.Command("daybook projection switch %s", b.Name)+"`"
	case !b.Live && !caughtUp && (!b.IsInline() || b.Rate == 0 || b.Complete): // Install builds inline views without a worker
		s.State = "no worker"
	case !b.Complete || b.Role == versions.Building || b.Intent == versions.Requested:
		s.State = versions.Rebuilding
		s.estimate(b.Rate)
	}
	return s
}

func awaitsSwitch(b versions.Build) bool {
	return b.Role == versions.Building && b.Intent == versions.Manual && b.Prepared && b.Complete
}

func (s *Status) estimate(rate float64) {
	const maxSeconds = 1e9 // fits a Duration
	if s.Rate = rate; rate > 0 {
		s.ETA = time.Duration(min(float64(s.Head-max(s.Applied, s.Folded))/rate, maxSeconds) * float64(time.Second))
	}
}

// Window describes a version of a projection of package window.
type Window struct {
	// Definition describes the windows for display. Do not parse it.
	Definition string `json:"definition"`
	// Watermark is zero if there is none yet. With tenants, it is the highest of theirs.
	Watermark time.Time `json:"watermark,omitzero"`
	// Late counts the late events, up to 10,000. MoreLate reports that there are more.
	Late     int  `json:"late"`
	MoreLate bool `json:"more_late,omitempty"`
	// Unreadable reports that Watermark and Late are unknown: the role may not read the tables, or they do not exist yet.
	Unreadable bool `json:"unreadable,omitempty"`
}

const maxLate = 10_000

func (p *Projections) readWindow(ctx context.Context, b versions.Build) (*Window, error) {
	w := &Window{Definition: b.Fields[0]}
	var micros int64
	err := p.pool.QueryRow(ctx, fmt.Sprintf(`
SELECT coalesce((SELECT max((state->>'watermark')::bigint) FROM %s), 0), (SELECT count(*) FROM (SELECT FROM %s LIMIT $1) l)`,
		pgsql.Quote(b.Storage(), versions.WindowClock), pgsql.Quote(b.Storage(), b.Name+"_late")), maxLate+1).Scan(&micros, &w.Late)
	switch {
	case pgsql.IsMissing(err), pgsql.Is(err, pgsql.InsufficientPrivilege):
		w.Unreadable = true
	case err != nil:
		return nil, fmt.Errorf("read the windows of version %d: %w", b.Number(), err)
	case micros > 0:
		w.Watermark = time.UnixMicro(micros).UTC()
	}
	w.Late, w.MoreLate = min(w.Late, maxLate), w.Late > maxLate
	return w, nil
}
