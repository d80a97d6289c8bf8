package lease

import (
	"context"
	"log/slog"
	"strings"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/worker/parking"
)

// State is the state of a worker.
type State string

// The states of a worker. Status.Reason explains all but Running and Paused.
const (
	Standby  State = "standby"  // another process owns the segment, or the worker has not started
	Running  State = "running"  // the worker owns the segment
	Waiting  State = "waiting"  // a dependency is unavailable
	Retrying State = "retrying" // an event has failed, and the whole segment waits for its retry
	Paused   State = "paused"   // an operator has paused the consumer
	Stopped  State = "stopped"  // the worker has ended with an error that needs an operator
)

// Status is a worker's state as this process knows it.
type Status struct {
	State  State
	Reason string
	Since  time.Time
	// Applied is the checkpoint that all partitions of the segment have reached. It is zero before the first lease term.
	Applied eventstore.Position
	// Hung is the result of Spec.Hung.
	Hung string
	// Parked counts the blocked keys while this worker owns the segment.
	Parked parking.Counts
}

// Health reports the status as a component's health. Blocked keys leave it ready but degraded. Hung handlers come
// first in the reason.
func (s Status) Health(component string) eventstore.Health {
	h := eventstore.Health{Component: component, State: string(s.State), Reason: s.Reason, Since: s.Since}
	h.Ready = s.State == Running || s.State == Standby || s.State == Paused
	if blocked := s.Parked.Summary(); h.Ready && blocked != "" {
		h.State, h.Reason, h.Since = parking.Degraded, blocked, s.Parked.Oldest
	}
	if s.Hung != "" {
		h.Reason = strings.TrimSuffix(s.Hung+"; "+h.Reason, "; ")
	}
	return h
}

// Status returns the worker's status. It is safe for concurrent use.
func (w *Worker) Status() Status {
	w.mu.Lock()
	defer w.mu.Unlock()
	s := w.status
	if w.spec.Hung != nil {
		s.Hung = w.spec.Hung()
	}
	return s
}

// SetState sets the worker's state and reason, and logs a change of state.
func (w *Worker) SetState(state State, reason string) {
	w.mu.Lock()
	old := w.status.State
	if old != state {
		w.status.Since = time.Now()
	}
	w.status.State, w.status.Reason = state, reason
	w.mu.Unlock()
	if old == state {
		return
	}
	level := slog.LevelInfo
	switch state {
	case Waiting, Retrying:
		level = slog.LevelWarn
	case Stopped:
		level = slog.LevelError
	}
	w.log.Log(context.Background(), level, "consumer "+string(state), "from", string(old), "reason", reason)
}

func (w *Worker) setApplied(p Progress) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.status.Applied = p.Floor()
}

func (w *Worker) setParked(counts parking.Counts) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.status.Parked = counts
}
