package runtime

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/worker/lease"
	"github.com/daybook-go/daybook/internal/worker/parking"
	"github.com/daybook-go/daybook/internal/worker/progress"
	"github.com/daybook-go/daybook/internal/worker/report"
	"github.com/daybook-go/daybook/internal/worker/service"
)

// AddHealth adds the health of the saga's consumers, timers and poller to h. running is true while [Saga.Run] runs.
func (sg *Saga) AddHealth(ctx context.Context, h *eventstore.Health, running bool) {
	sg.addEvents(h)
	addConsumer(h, fmt.Sprintf("saga %s replies", sg.name), sg.Replies.Status())
	manager, overdue := sg.poller.health()
	if sg.timers != nil {
		part, late := sg.timers.Health(ctx), ""
		part.Component = fmt.Sprintf("saga %s timers", sg.name)
		if running && overdue != nil {
			late = "timers have been overdue since " + overdue.UTC().Format(time.RFC3339) + ": too few processes run this saga, or none does"
		}
		sg.addTimers(h, part, late)
	}
	if running {
		addPart(h, manager)
	}
}

// addEvents reports an outdated process as a ready standby, unless no other process handles the events.
func (sg *Saga) addEvents(h *eventstore.Health) {
	component, s := fmt.Sprintf("saga %s events", sg.name), sg.Events.Status()
	if s.State == lease.Standby {
		why, missing := sg.standbyReason()
		if !missing.IsZero() {
			addPart(h, eventstore.Health{Component: component, State: "outdated", Reason: joinReasons(s.Hung, why), Since: missing})
			return
		}
		if why != "" {
			s.Reason = why
		}
	}
	addConsumer(h, component, s)
}

// addTimers adds the health of the timers. late describes overdue timers that no process has claimed. It does not cover
// the timers that the gate holds back, because those are claimed repeatedly, so addTimers reports them separately.
func (sg *Saga) addTimers(h *eventstore.Health, part eventstore.Health, late string) {
	since, cause := sg.waitsSince()
	if !part.Ready { // the runner's own problem takes precedence
		since = time.Time{}
	}
	waits := "timers have been due since " + since.UTC().Format(time.RFC3339) + " and must wait: " + cause
	switch {
	case since.IsZero() && late == "":
	case since.IsZero():
		part.Ready, part.State, part.Reason = false, "overdue", late
	case time.Since(since) > overdueAfter:
		part.Ready, part.State, part.Reason, part.Since = false, "overdue", joinReasons(waits, part.Reason), since
	case late != "": // other timers are overdue
		part.Ready, part.State, part.Reason = false, "overdue", joinReasons(late, waits)
	default:
		part.Reason = joinReasons(part.Reason, waits)
	}
	addPart(h, part)
}

func addConsumer(h *eventstore.Health, component string, s lease.Status) {
	part := s.Health(component)
	if s.Hung != "" && part.Ready && h.Ready && h.Reason == "" {
		h.Reason = component + ": " + s.Hung
	}
	addPart(h, part)
}

func joinReasons(texts ...string) string {
	return strings.Join(slices.DeleteFunc(texts, func(s string) bool { return s == "" }), "; ")
}

// addPart adds a component's health to h. The first component that is not ready sets the overall state.
func addPart(h *eventstore.Health, part eventstore.Health) {
	h.Parts = append(h.Parts, part)
	switch {
	case !part.Ready && h.Ready:
		h.Ready, h.State, h.Since = false, part.State, part.Since
		h.Reason = part.Component + " " + part.State + ": " + part.Reason
	case part.State == parking.Degraded && h.State == "running":
		h.State, h.Since, h.Reason = parking.Degraded, part.Since, part.Component+": "+part.Reason
	}
}

func (p *poller) health() (h eventstore.Health, timersOverdueSince *time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	h = eventstore.Health{Component: fmt.Sprintf("saga %s manager", p.name), Ready: true, State: "running", Since: p.since}
	switch hung := p.guard.Hung(); {
	case len(hung) > 0:
		h.Ready, h.State, h.Since = false, "hung", hung[0].Since
		h.Reason = fmt.Sprintf("a definition ignores the end of its context after %v (Config.Timeout) and blocks buffered inputs and "+
			"operator actions: make it return, and restart the process", p.cfg.Timeout)
	case p.err != nil:
		h.Ready, h.State, h.Reason = false, string(lease.Waiting), p.err.Error()
	case p.status.Stuck > 0:
		h.State, h.Reason, h.Since = parking.Degraded, describeStuck(p.status.Stuck), *cmp.Or(p.status.StuckSince, &p.since)
	}
	if h.Ready && p.unreadable > 0 {
		h.State, h.Reason = parking.Degraded, joinReasons(h.Reason, fmt.Sprintf("this process cannot read the state of %d of the instances: "+
			"deploy newer code or StateUpcasters; `daybook saga why` has the cause", p.unreadable))
	}
	return h, p.status.OverdueSince
}

// AddReport includes the saga's poller in the report of the process until remove is called.
func (sg *Saga) AddReport(pool *service.Pool) (remove func()) {
	if sg.reactor != nil {
		return func() {}
	}
	var tracker report.Tracker
	return pool.Reporter(sg.Store.Schema).Add(sg.log, func() report.Worker {
		h, _ := sg.poller.health()
		sg.poller.mu.Lock()
		err := sg.poller.err
		sg.poller.mu.Unlock()
		if h.State == "hung" {
			err = report.Mark(errors.New(h.Reason), report.HungHandler, "")
		}
		tracker.Observe(h.Since, err, report.Other)
		return tracker.Fill(report.Worker{Kind: report.Saga, Name: sg.name, State: h.State})
	})
}

// Pending describes work that is due now, or returns "". It checks events and replies first, because processing them can
// create the other kinds of work.
func (sg *Saga) Pending(ctx context.Context, db *pgxpool.Pool) (string, error) {
	b, err := sg.readBacklog(ctx, db, nil)
	if len(b.lagging) > 0 && progress.Refresh(ctx, db, sg.Store.Schema, b.lagging...) {
		b, err = sg.readBacklog(ctx, db, nil)
	}
	if err != nil || !b.known || len(b.lagging) > 0 {
		return "unprocessed events or replies", err
	}
	return sg.Store.Pending(ctx, db)
}
