package daybook

import (
	"context"
	"encoding/json"
	"net/http"
	"slices"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/app/idle"
	"github.com/daybook-go/daybook/internal/app/instrument/appview"
	"github.com/daybook-go/daybook/internal/ops/letteradmin"
	"github.com/daybook-go/daybook/internal/ops/overview"
	"github.com/daybook-go/daybook/internal/worker/report"
)

// readinessTimeout limits the database queries of one readiness request.
const readinessTimeout = 3 * time.Second

// startTime is how long a worker may take to start before Health reports a problem.
const startTime = 5 * time.Second

// Health returns the App's status, with one part per component. It queries the database.
//
// The App is ready while it runs and its store accepts commands. Without the [API] role, its workers must be ready too.
// The App is not ready before it can read all its projections, nor while a rebuild that makes progress keeps one unreadable.
//
// Any other problem, such as a broker outage or a dead letter, sets State to "degraded" and names the cause in Reason.
// Such problems affect all replicas alike, so failing readiness would turn them into an outage. Alert on State !=
// "running". That includes a worker of any other process that has failed for ten seconds. It also includes the
// warnings of `daybook status` about work that is held up, such as dead workers, at most 15 s after they appear.
// Health does not wait for a locked table: Reason names the holder of the lock.
//
// State is "critical" while the database has a fault that would stop a new release, such as missing history or an open
// grant. The App stays ready.
//
// State is "starting" until Run has started every worker.
func (a *App) Health(ctx context.Context) eventstore.Health {
	r := a.opened.Load()
	if r == nil || a.currentPhase() != running {
		return a.componentHealth(ctx)
	}
	var h eventstore.Health
	r.status.Guard(ctx, a.healthDB(r), a.cfg.Schema, func(ctx context.Context) { h = a.componentHealth(ctx) })
	if h.State == string(starting) {
		return h
	}
	p := r.status.Problem(ctx, a.healthDB(r), a.cfg.Schema, &a.latency)
	if p == nil {
		return h
	}
	outranks := h.State == string(running) || h.Ready && p.State == overview.StateCritical
	if !outranks && !r.status.HeldUp() {
		return h
	}
	if outranks {
		h.State = p.State
	}
	h.Reason = p.Component + ": " + p.Reason
	h.Since = p.Since
	h.Parts = append(h.Parts, *p)
	return h
}

// componentHealth is Health without the reading of the store's status, which is too slow for a probe and never affects
// readiness.
func (a *App) componentHealth(ctx context.Context) eventstore.Health {
	now := a.currentPhase()
	h := eventstore.Health{Component: "app", State: string(now)}
	r := a.opened.Load()
	if now != running || r == nil {
		if now != starting || !a.runCalled() {
			h.Reason = "App.Run is not active"
		}
		return h
	}
	h.Ready = true
	include := func(part eventstore.Health, required bool) {
		h.Parts = append(h.Parts, part)
		cause, found := firstProblem(part)
		switch {
		case h.Ready && required && !part.Ready:
			h.Ready, h.State = false, "unavailable"
		case found && h.Reason == "":
			h.State = "degraded"
		default:
			return
		}
		h.Reason, h.Since = cause.Component+": "+cause.Reason, cause.Since
	}
	store := r.store.Health(ctx)
	include(store, store.State != "head held") // a long transaction delays consumers, not commands
	if reason := a.limit.Shortage(); reason != "" {
		include(eventstore.Health{Component: "connections", Ready: true, State: "degraded", Reason: reason}, false)
	}
	for _, part := range a.wiring.Deployed().Health(ctx, a.healthDB(r), a.cfg.Schema, &a.latency, &r.served) {
		include(part, true)
	}
	started := true
	for _, c := range r.components {
		part := c.Health(ctx)
		if !hasStarted(part) {
			part = eventstore.Health{Component: part.Component, State: string(starting), Since: r.started}
			if time.Since(r.started) < startTime {
				started, h.Parts = false, append(h.Parts, part)
				continue
			}
			part.Reason = "its start waits for the database: look for an outage or a held lock"
		}
		include(part, !a.cfg.hasRole(API))
	}
	if r.letters != nil {
		include(letteradmin.Health(ctx, r.letters), false)
	}
	if h.Ready {
		for _, part := range a.reportedFailures(ctx, r) {
			include(part, false)
		}
	}
	if !started {
		if h.Ready = h.Ready && a.cfg.hasRole(API); h.Reason == "" {
			h.State = string(starting)
		}
	}
	return h
}

// hasStarted reports whether a component and all its parts have begun to run. A component that ends also ends the App.
func hasStarted(h eventstore.Health) bool {
	return h.State != "not running" && !slices.ContainsFunc(h.Parts, func(part eventstore.Health) bool { return !hasStarted(part) })
}

// reportedFailures returns the failing workers of all processes. It ignores errors: the store's health shows an outage,
// and the process logs a missing grant.
func (a *App) reportedFailures(ctx context.Context, r *runtime) []eventstore.Health {
	ctx, cancel := a.latency.WithTimeout(ctx, time.Second)
	defer cancel()
	parts, _ := report.Failures(ctx, a.healthDB(r), a.cfg.Schema)
	return parts
}

// healthDB returns the pool for health queries. A process without workers uses the application's pool.
func (a *App) healthDB(r *runtime) *pgxpool.Pool {
	if r.pool != nil {
		return r.pool.Background
	}
	return a.pool
}

// firstProblem returns h or its first part that needs attention.
func firstProblem(h eventstore.Health) (eventstore.Health, bool) {
	if !h.Ready || h.State == "degraded" {
		return h, true
	}
	for _, part := range h.Parts {
		if cause, found := firstProblem(part); found {
			return cause, true
		}
	}
	return h, false
}

// Liveness returns a handler for liveness probes. It answers 200 until the App has stopped, and then 503. It ignores
// the database, which a restart would not repair.
func (a *App) Liveness() http.Handler { return a.liveness() }

func (l *lifecycle) liveness() http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		now := l.currentPhase()
		writeProbe(w, eventstore.Health{Component: "app", State: string(now), Ready: now != stopped})
	})
}

// Readiness returns a handler for readiness probes. It answers 200 if [App.Health] is ready, and otherwise 503. The
// JSON body has the state of each component. It omits reasons, because they can quote keys and database addresses. It
// also omits the warnings of `daybook status`.
func (a *App) Readiness() http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		ctx, cancel := a.latency.WithTimeout(r.Context(), readinessTimeout)
		defer cancel()
		writeProbe(w, a.componentHealth(ctx))
	})
}

type probeBody struct {
	Component string      `json:"component"`
	OK        bool        `json:"ok"`
	State     string      `json:"state"`
	Parts     []probeBody `json:"parts,omitempty"`
}

func newProbeBody(h eventstore.Health) probeBody {
	body := probeBody{Component: h.Component, OK: h.Ready, State: h.State}
	for _, part := range h.Parts {
		body.Parts = append(body.Parts, newProbeBody(part))
	}
	return body
}

func writeProbe(w http.ResponseWriter, h eventstore.Health) {
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("Cache-Control", "no-store")
	if !h.Ready {
		w.WriteHeader(http.StatusServiceUnavailable)
	}
	_ = json.NewEncoder(w).Encode(newProbeBody(h)) // fails only if the client has gone
}

// WaitIdle waits until the registered projections and sagas, queued commands and the relay have nothing left to
// do, in whichever process they run. It is meant for tests and batch jobs. Under steady traffic, wait for a consistency
// token instead.
//
// It also waits for mirrors, erasures, the tagging of history, rebuilds, and the switch to a rebuilt version unless that switch
// is manual. It does not wait for timers that are not yet due, scheduled jobs, or messages on their way to an inbox. A
// command that waits under its saga step's Retry counts as such a timer, and so do the commands behind it. WaitIdle does
// wait for any other command: one that is being retried, which can take 15 minutes by default, and one that waits for a
// limit, an open circuit breaker, a handler, or the end of a pause.
//
// WaitIdle fails if a consumer has stopped or has a parked dead letter, or if a rebuild is blocked. If ctx ends first,
// the error names the pending work, and its cause if `daybook status` knows one. It also fails if a saga's reaction to a
// timer has failed, and its retry waits for a Config.Clock that has stood still for two seconds.
func (a *App) WaitIdle(ctx context.Context) error {
	return idle.Wait(ctx, a.workload, a.cfg.Sagas.Clock)
}

// settle implements [appview.App.Settle].
func (a *App) settle(ctx context.Context) (appview.Due, error) {
	return idle.Settle(ctx, a.workload, a.cfg.Clock)
}

// workload opens the App, and returns the work that WaitIdle waits for.
func (a *App) workload(ctx context.Context) (*idle.Workload, error) {
	r, err := a.open(ctx)
	if err != nil {
		return nil, err
	}
	return &idle.Workload{
		Program: &a.wiring, Store: r.store, Schema: a.cfg.Schema,
		Pool: a.pool, Background: a.healthDB(r), Latency: &a.latency,
		DeadLetters: a.cfg.DeadLetters, Tags: a.wiring.Tags(a.pool, a.cfg.Schema),
		Sagas: r.sagas, Dispatcher: r.dispatcher, Schedules: r.schedules,
	}, nil
}
