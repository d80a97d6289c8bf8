package projection

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/projection/versions"
	"github.com/daybook-go/daybook/internal/worker/lease"
	"github.com/daybook-go/daybook/internal/worker/parking"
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
