package projection

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/pg/pgsql"
	"github.com/daybook-go/daybook/internal/versions"
	"github.com/daybook-go/daybook/internal/worker/lease"
	"github.com/daybook-go/daybook/internal/worker/parking"
)

// Health reports the state of the runner's projections as this process knows it, without querying the database. The
// result has one part per projection.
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
func (r *Runner) Health(context.Context) eventstore.Health {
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
var notInstalled = lease.Status{State: lease.Waiting, Reason: "not installed in the store: call projection.Install or App.Migrate"}

// severity ranks health states; a higher number is worse.
func severity(h eventstore.Health) int {
	ready := []string{"standby", "running", versions.Rebuilding, parking.Degraded, "paused"}
	if !h.Ready {
		return len(ready)
	}
	return slices.Index(ready, h.State)
}

// Lag describes how far a projection is behind the log.
type Lag struct {
	Projection string
	Version    int
	// State is the stored state: "running", "paused" or "stopped". Reason explains why the projection is not running.
	State, Reason string
	// Owner lists the processes that run the projection, separated by commas. It is empty if there are none.
	Owner string
	// Applied is the projection's checkpoint. Head is the position of the latest event. If the projection follows a
	// topic that carries only part of the log, Head is the position of that topic's latest message.
	Applied, Head eventstore.Position
	// Behind is the distance from Applied to Head, an upper bound on the number of unapplied events or messages.
	Behind int64
	// Age is the age of the oldest unapplied event, or zero if there is none.
	Age time.Duration
	// Retrying, Parked and Draining count the blocked partition keys, whose events are missing although they precede
	// Applied. Retrying keys wait for an automatic retry, parked keys wait for an operator, and draining keys are
	// applying their queued events. Oldest is the time at which the oldest of them was blocked, or zero if there is
	// none.
	Retrying, Parked, Draining int
	Oldest                     time.Time
}

// Lag returns the lag of each of the runner's projections. It queries the database, so it also covers projections that
// other processes run.
func (r *Runner) Lag(ctx context.Context) ([]Lag, error) {
	lags := make([]Lag, len(r.defined))
	for i, d := range r.defined {
		l := Lag{Projection: d.ref.Name, Version: d.ref.Version}
		var applied, head int64
		var age float64
		var oldest *time.Time
		err := r.life.DB(r.pool).QueryRow(ctx, pgsql.Expand(lagSQL, d.ref.Store), pgx.QueryExecModeExec, d.ref.Name, d.ref.Version).
			Scan(&l.State, &l.Reason, &l.Owner, &applied, &head, &age, &l.Retrying, &l.Parked, &l.Draining, &oldest)
		if err != nil {
			return nil, fmt.Errorf("projection: lag of %s: %w", d, err)
		}
		if oldest != nil {
			l.Oldest = *oldest
		}
		l.Applied, l.Head = eventstore.PositionAt(applied), eventstore.PositionAt(head)
		l.Behind, l.Age = head-applied, time.Duration(age*float64(time.Second))
		lags[i] = l
	}
	return lags, nil
}

// lagSQL reads only positions above the checkpoint, and is planned on each call, so that it skips old table partitions.
// If a consumer follows a topic that carries only part of the log, consumers.source names that topic, and the query
// reads the outbox. An outbox row can cover several positions, but never overlaps another row of its topic or crosses a
// multiple of 4,096. The search therefore starts at the last such multiple before the checkpoint.
const lagSQL = `
SELECT c.state, c.reason, coalesce(s.owners, ''), s.floor,
       coalesce(CASE WHEN c.source LIKE 'topic %' THEN
         (SELECT o.last_position FROM {schema}.outbox o
           WHERE o.first_position >= (s.floor >> 12) << 12 AND o.last_position > s.floor AND o.topic = substr(c.source, 7)
           ORDER BY o.first_position DESC LIMIT 1)
       ELSE (SELECT max(e.position) FROM {schema}.events e WHERE e.position > s.floor) END, s.floor),
       coalesce(greatest(extract(epoch FROM clock_timestamp() - CASE WHEN c.source LIKE 'topic %' THEN
         (SELECT o.recorded_at FROM {schema}.outbox o
           WHERE o.first_position >= (s.floor >> 12) << 12 AND o.last_position > s.floor AND o.topic = substr(c.source, 7)
           ORDER BY o.first_position LIMIT 1)
       ELSE (SELECT e.recorded_at FROM {schema}.events e WHERE e.position > s.floor ORDER BY e.position LIMIT 1) END), 0), 0)::double precision,
       p.retrying, p.parked, p.draining, p.oldest
  FROM {schema}.consumers c
  JOIN LATERAL (SELECT min(g.floor) AS floor, string_agg(DISTINCT g.owner, ', ') FILTER (WHERE g.expires_at > clock_timestamp()) AS owners
                  FROM {schema}.segments g WHERE g.consumer = c.consumer AND g.version = c.version) s ON s.floor IS NOT NULL
  CROSS JOIN LATERAL (
    SELECT count(*) FILTER (WHERE x.state = 'retrying') AS retrying, count(*) FILTER (WHERE x.state = 'parked') AS parked,
           count(*) FILTER (WHERE x.state = 'draining') AS draining, min(x.since) AS oldest
      FROM {schema}.parked x WHERE x.consumer = c.consumer AND x.version = c.version) p
 WHERE c.consumer = $1 AND c.version = $2`
