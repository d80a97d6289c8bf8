package projection

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/projection/versions"
	"github.com/daybook-go/daybook/internal/worker/consumer"
	"github.com/daybook-go/daybook/internal/worker/lease"
	"github.com/daybook-go/daybook/internal/worker/parking"
	"github.com/daybook-go/daybook/internal/worker/progress"
)

// Health reports the state of the runner's projections as this process knows it, without querying the database. The
// result has one part per projection and mirror.
//
// A projection is not ready while it waits for an unavailable dependency, retries an event under [Stop], or is stopped.
// It is ready in these states besides "running":
//
//   - "standby": another process runs the projection.
//   - "degraded": some partition keys are blocked, and Reason counts them. The other keys continue, so restarting the
//     process would not help. Use [Config.Observer] for alerts.
//   - "rebuilding": a version is being built. This state is not ready if reads fail until the build has finished.
//
// Reason also counts the handlers that still run after [Config.Timeout], and names the one that has run longest.
func (r *runner) Health(context.Context) eventstore.Health {
	h := eventstore.Health{Component: "projections", Ready: r.life.Running(), State: "running"}
	if !h.Ready {
		h.State, h.Reason = "not running", "call Run"
	}
	polled := r.supervisor.Load() != nil
	statuses := r.snapshot()
	for _, d := range slices.Concat(r.defined, r.inline) {
		part, hung := d.health(statuses, polled)
		switch {
		case !h.Ready: // report only the first failure; Parts has the others
		case !part.Ready:
			h.Ready, h.State, h.Since = false, part.State, part.Since
			h.Reason = part.Component + " " + part.State + ": " + part.Reason
		case part.State == parking.Degraded && h.State != parking.Degraded, part.State == versions.Rebuilding && h.State == "running":
			h.State, h.Since, h.Reason = part.State, part.Since, part.Component+": "+part.Reason
		case hung != "" && h.Reason == "":
			h.Reason = part.Component + ": " + hung
		}
		h.Parts = append(h.Parts, part)
	}
	if polled {
		r.supervisor.Load().addMirrorHealth(&h)
	}
	return h
}

// health combines the rebuild state of d with the worst state of its workers. Inactive builds never fail readiness.
func (d *definition) health(statuses []buildStatus, polled bool) (h eventstore.Health, hung string) {
	h = lease.Status{State: lease.Standby}.Health("")
	var builds []versions.Build
	var note string
	for _, s := range statuses {
		if s.Name != d.ref.Name {
			continue
		}
		behind := func(w lease.Status) bool { return w.Applied.Ordinal() < s.Target }
		s.Complete = s.Complete || len(s.Workers) == max(s.Segments, 1) && !slices.ContainsFunc(s.Workers, behind) // the workers' progress is newer than the last poll
		if builds = append(builds, s.Build); s.Number() != d.ref.Version {
			continue
		}
		note = cmp.Or(note, versions.SegmentNote(s.Build))
		if s.Segments == 0 && !s.IsInline() {
			s.Workers = []lease.Status{notInstalled}
		}
		for _, w := range s.Workers {
			worker := w.Health("")
			if !worker.Ready && s.Role != versions.Active {
				worker.Ready, worker.State, worker.Reason = true, parking.Degraded, worker.State+": "+worker.Reason
			}
			if hung = cmp.Or(hung, w.Hung); severity(worker) >= severity(h) {
				h = worker
			}
		}
	}
	if polled && len(builds) == 0 && !d.inline {
		h = notInstalled.Health("")
	}
	if rebuild := versions.Health(builds, d.ref.Version); (rebuild.State != "running" || d.inline) && severity(rebuild) > severity(h) {
		h = rebuild
	}
	h.Component, h.Reason = fmt.Sprintf("projection %s v%d", d.ref.Name, d.ref.Version), cmp.Or(h.Reason, note)
	return h, hung
}

// notInstalled is the worker status of a build whose registration was deleted.
var notInstalled = lease.Status{State: lease.Waiting, Reason: "not installed in the store: call App.Migrate"}

// severity ranks health states; a higher number is worse.
func severity(h eventstore.Health) int {
	ready := []string{"standby", "running", versions.Rebuilding, parking.Degraded, "paused"}
	if !h.Ready {
		return len(ready)
	}
	return slices.Index(ready, h.State)
}

// Lag returns the lag of each of the runner's projections. It queries the database, so it also covers projections that
// other processes run. It first asks resting projections to store their progress, and gives them up to 250 ms.
func (r *runner) Lag(ctx context.Context) ([]progress.ProjectionLag, error) {
	if len(r.defined) > 0 {
		progress.Refresh(ctx, r.life.DB(r.pool), r.defined[0].ref.Store, r.asyncNames()...)
	}
	lags := make([]progress.ProjectionLag, len(r.defined))
	for i, d := range r.defined {
		found, err := progress.Read(ctx, r.life.DB(r.pool), lagQuery(d.ref))
		if err == nil && (len(found) == 0 || len(found[0].Segments) == 0) {
			err = pgx.ErrNoRows
		}
		if err != nil {
			return nil, fmt.Errorf("projection: lag of %s: %w", d, err)
		}
		c := found[0]
		s, blocked := c.Slowest(), c.Blocked()
		lags[i] = progress.ProjectionLag{
			Projection: c.Name, Version: c.Version, State: c.State, Reason: c.Reason, Owner: strings.Join(c.Workers(), ", "),
			Applied: eventstore.PositionAt(s.Checkpoint), Head: eventstore.PositionAt(s.Newest), Behind: s.Newest - s.Checkpoint, Age: c.Age(s.Oldest),
			Retrying: int(blocked.Retrying), Parked: int(blocked.Parked), Draining: int(blocked.Draining), Oldest: blocked.Since,
		}
		if blocked.Draining > 0 {
			if err := r.addBacklogs(ctx, d.ref, &lags[i]); err != nil {
				return nil, fmt.Errorf("projection: lag of %s: %w", d, err)
			}
		}
	}
	return lags, nil
}

// asyncNames returns the names of the projections that have workers.
func (r *runner) asyncNames() []string {
	names := make([]string, len(r.defined))
	for i, d := range r.defined {
		names[i] = d.ref.Name
	}
	return names
}

func (r *runner) addBacklogs(ctx context.Context, ref consumer.Ref, lag *progress.ProjectionLag) error {
	backlogs, err := progress.TenantBacklogs(ctx, r.life.DB(r.pool), ref.Store, "")
	for _, b := range backlogs {
		if b.Consumer.Name == ref.Name && b.Consumer.Version == ref.Version {
			lag.Behind += b.Events
			lag.Age = max(lag.Age, b.Age)
		}
	}
	return err
}

func lagQuery(ref consumer.Ref) progress.Query {
	return progress.Query{Schema: ref.Store, Names: []string{ref.Name}, Version: ref.Version, Blocked: true, Lag: progress.Exact}
}
