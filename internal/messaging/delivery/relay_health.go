package delivery

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/messaging/broker"
	"github.com/daybook-go/daybook/internal/messaging/subscribe"
	"github.com/daybook-go/daybook/internal/worker/lease"
	"github.com/daybook-go/daybook/internal/worker/parking"
	"github.com/daybook-go/daybook/internal/worker/report"
	"github.com/daybook-go/daybook/outbox"
)

// Health reports the state of the relay in this process, without accessing the database or the broker. The result is
// the health of the worst segment, and Parts lists all segments.
//
// The relay is not ready if it has stopped, if it is waiting for the database or the broker, if a call of Publish has
// run for five seconds, or if a segment has had no owner for longer than a lease. It is ready in state "standby" while
// other processes publish, and in state "degraded" while partition keys are blocked.
//
// To see how long messages wait, use [Relay.Lag] or the health of the store.
func (r *Relay) Health(context.Context) eventstore.Health {
	h := eventstore.Health{Component: "relay"}
	if !r.life.Running() {
		h.State, h.Reason = "not running", "call Run"
		return h
	}
	parts := make([]eventstore.Health, len(r.segments))
	var blocked parking.Counts
	for i, s := range r.segments {
		parts[i] = s.health()
		if parts[i].State == parking.Degraded {
			blocked = blocked.Add(s.worker.Status().Parked)
		}
	}
	h = worst(parts)
	if h.Ready && blocked.Summary() != "" {
		h.State, h.Reason, h.Since = parking.Degraded, blocked.Summary(), blocked.Oldest
	}
	h.Component, h.Parts = "relay", parts
	if h.Ready && h.State != string(lease.Paused) {
		for _, m := range r.member.Unowned() {
			if time.Since(m.Since) > r.member.Lease()+time.Second {
				h.Ready, h.State, h.Since = false, string(lease.Waiting), m.Since
				h.Reason = fmt.Sprintf("segment %d has had no owner since %s, although it is assigned to a running relay: check `daybook status` and that relay's log",
					m.Segment, m.Since.UTC().Format(time.RFC3339))
				break
			}
		}
	}
	return h
}

// worst returns the segment health that is reported for the whole relay. From worst to best, the order is stopped, not
// ready, running, paused and standby. Among equals it returns the one that has been in its state longest.
func worst(parts []eventstore.Health) eventstore.Health {
	rank := func(h eventstore.Health) int {
		switch {
		case !h.Ready && h.State == string(lease.Stopped):
			return 0
		case !h.Ready:
			return 1
		case h.State == string(lease.Running), h.State == parking.Degraded:
			return 2
		case h.State == string(lease.Paused):
			return 3
		}
		return 4
	}
	return slices.MinFunc(parts, func(a, b eventstore.Health) int {
		return cmp.Or(cmp.Compare(rank(a), rank(b)), a.Since.Compare(b.Since))
	})
}

func (s *segment) health() eventstore.Health {
	status := s.worker.Status()
	if since, err := s.obstacle(); err != nil && status.State == lease.Running {
		status.State, status.Reason, status.Since = lease.Waiting, err.Error(), since
	}
	return status.Health(fmt.Sprintf("relay segment %d", s.number))
}

// obstacle returns why the segment waits for the broker, and since when.
func (s *segment) obstacle() (since time.Time, err error) {
	c, late := s.watchdog.slowCall()
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case late:
		return c.began, report.Mark(errors.New(s.watchdog.describe(c)), report.BrokerUnreachable, fmt.Sprintf("topic %q", c.topic))
	case s.outageErr != nil:
		return s.outageSince, subscribe.WithCause(s.outageErr, s.outageErr.Topic)
	}
	return time.Time{}, nil
}

// recordOutage records a publish error for Health, and logs the first error of an outage. It also logs a broker that is
// closed during the outage, which then never ends.
func (s *segment) recordOutage(err *outbox.PublishError) {
	s.mu.Lock()
	first := s.outageErr == nil
	newCause := first || errors.Is(err, broker.ErrClosed) && !errors.Is(s.outageErr, broker.ErrClosed)
	s.outageErr = err
	if first {
		s.outageSince = time.Now()
	}
	s.mu.Unlock()
	if newCause {
		log := s.log
		if p := parking.PanicOf(err); p != nil {
			log = log.With("stack", p.Stack)
		}
		log.Warn("relay waits for the broker", "reason", parking.ReasonOf(subscribe.WithCause(err, err.Topic)))
	}
}

// endOutage records that the broker is available, and logs the end of an outage.
func (l *publishLoop) endOutage() {
	l.outage.Reset()
	if was, since := l.clearOutage(); was != nil {
		l.log.Info("relay no longer waits for the broker", "attempts", was.Attempt, "waited", time.Since(since))
	}
}

// clearOutage resets the outage state. It returns the latest error, or nil if there was no outage.
func (s *segment) clearOutage() (was *outbox.PublishError, since time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	was, s.outageErr = s.outageErr, nil
	return was, s.outageSince
}

// watchdog detects a call of Publish that does not return. It cannot interrupt the call, so it only logs when the call
// becomes slow and when it ends.
type watchdog struct {
	limit   time.Duration // how long one call of Publish may take
	timeout time.Duration // after which the publisher gives up; 0 if unknown

	mu      sync.Mutex
	log     *slog.Logger
	queues  *queueSet
	timer   *time.Timer // nil before the first round
	inRound bool
	logged  publishCall // the slow call that was logged in this round
}

// slowCallLimit returns the longest-running call and reports whether it has exceeded the limit.
func (w *watchdog) slowCall() (publishCall, bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.queues == nil {
		return publishCall{}, false
	}
	c, ok := w.queues.oldestCall()
	return c, ok && time.Since(c.began) >= w.limit
}

// begin starts the watchdog's timer before the queues are published. end stops it afterwards.
func (w *watchdog) begin() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.inRound = true
	if w.timer == nil {
		w.timer = time.AfterFunc(w.limit, w.check)
	} else {
		w.timer.Reset(w.limit)
	}
}

func (w *watchdog) end() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.inRound = false
	w.timer.Stop()
	if was := w.logged; !was.began.IsZero() {
		w.logged = publishCall{}
		w.log.Info("relay no longer waits for the publisher", "topic", was.topic, "position", was.position, "waited", time.Since(was.began))
	}
}

// check runs when the timer fires. It logs a slow call, or else resets the timer.
func (w *watchdog) check() {
	w.mu.Lock()
	defer w.mu.Unlock()
	if !w.inRound {
		return
	}
	c, ok := w.queues.oldestCall()
	rest := w.limit
	if ok {
		rest -= time.Since(c.began)
	}
	if rest > 0 {
		w.timer.Reset(rest)
		return
	}
	w.logged = c
	w.log.Warn("relay waits for the publisher", "reason", w.describe(c))
}

// describe blames the publisher only if it has no known timeout, or has clearly exceeded it, as a wrapper can.
func (w *watchdog) describe(c publishCall) string {
	waited := time.Since(c.began).Round(time.Millisecond)
	advice := "give the publisher a timeout"
	if waited < 2*w.timeout {
		advice = fmt.Sprintf("the broker may be down, overloaded or electing a leader; the call times out after %v and is repeated", w.timeout)
	}
	return fmt.Sprintf("publishing position %s on topic %q has not returned for %v: %s", c.position, c.topic, waited, advice)
}
