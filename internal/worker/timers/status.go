package timers

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/worker/report"
)

// State is the state of a [Runner].
type State string

// The states of a runner.
const (
	Stopped State = "not running"
	Running State = "running"
	Waiting State = "waiting" // for the database; see Status.Reason
)

// Status describes a [Runner] in this process.
type Status struct {
	State  State
	Reason string
	Since  time.Time
	// Held counts claimed timers that wait for their due time or a worker. Handling counts timers in handler calls.
	Held, Handling int
	// Hung lists the calls that ignore cancellation, oldest first.
	Hung []Hung
	// Fired counts timers whose handler returned nil, Failed counts failed attempts of single timers, and Lost counts
	// claims that ended before the timer was handled. All count from the creation of the runner.
	Fired, Failed, Lost int64
}

// Hung is a handler call that keeps running although its context has ended.
type Hung struct {
	Timers []string // their names
	Since  time.Time
}

// setState sets the state, and reports whether the change is worth logging. The start of a runner is not.
func (s *Status) setState(state State, reason string) bool {
	old := s.State
	if old != state {
		s.Since = time.Now()
	}
	s.State, s.Reason = state, reason
	return old != state && old != Stopped
}

// Status returns the runner's status. It does not access the database.
func (r *Runner) Status() Status {
	r.mu.Lock()
	defer r.mu.Unlock()
	s := r.status
	for _, e := range r.held {
		if !e.lost {
			s.Held++
		}
	}
	for c := range r.calls {
		s.Handling += len(c.entries)
		if c.hung {
			s.Hung = append(s.Hung, Hung{c.names(), c.began})
		}
	}
	slices.SortFunc(s.Hung, func(a, b Hung) int { return a.Since.Compare(b.Since) })
	return s
}

// Health reports the runner's health without accessing the database. A running runner is ready unless it waits for the
// database or hung calls occupy all workers. Fewer hung calls only show in the reason.
func (r *Runner) Health(context.Context) eventstore.Health {
	s := r.Status()
	h := eventstore.Health{Component: "timers " + r.cfg.Queue, Ready: s.State == Running, State: string(s.State), Reason: s.Reason, Since: s.Since}
	if n := len(s.Hung); n > 0 {
		h.Reason = fmt.Sprintf("%d handlers ignore cancellation, the oldest since %s, for timers %s: find out why they block, or restart the process",
			n, s.Hung[0].Since.UTC().Format(time.RFC3339), formatNames(s.Hung[0].Timers))
		h.Ready = h.Ready && n < r.cfg.Workers+maxHung
	}
	return h
}

// report returns the runner's entry in the report of the process.
func (r *Runner) report() report.Worker {
	s := r.Status()
	if w := r.failures.Fill(report.Worker{}); s.State == Running && w.Failing() && s.Since.After(w.LastError.At) {
		r.failures.Idle() // its statements work again
	} else if s.State == Running {
		r.failures.Expire(report.Quiet) // another process may have handled the timer
	}
	w := report.Worker{Kind: report.Timers, Name: r.cfg.Queue, State: string(s.State)}
	if len(s.Hung) == 0 {
		r.hangs.Idle()
		return r.failures.Fill(w)
	}
	r.hangs.Observe(s.Hung[0].Since, errors.New(r.Health(context.Background()).Reason), report.HungHandler)
	return r.hangs.Fill(w)
}

// formatNames quotes the first few names and counts the rest.
func formatNames(names []string) string {
	const maxNames = 5
	text := make([]string, 0, maxNames)
	for _, name := range names[:min(maxNames, len(names))] {
		text = append(text, fmt.Sprintf("%q", name))
	}
	if len(names) > maxNames {
		text = append(text, fmt.Sprintf("and %d more", len(names)-maxNames))
	}
	return strings.Join(text, ", ")
}

// logLimiter allows one log line per second. It is safe for concurrent use.
type logLimiter struct{ next atomic.Int64 }

func (l *logLimiter) allow(now time.Time) bool {
	next := l.next.Load()
	return now.UnixNano() >= next && l.next.CompareAndSwap(next, now.Add(time.Second).UnixNano())
}
