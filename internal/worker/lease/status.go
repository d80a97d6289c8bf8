package lease

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/worker/parking"
	"github.com/daybook-go/daybook/internal/worker/report"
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
	// FailingSince is the time of the first failure since a success, or zero. LastError is the text of the latest one.
	FailingSince time.Time
	LastError    string
}

// Health reports the status as a component's health. Blocked keys leave it ready but degraded. Hung handlers come
// first in the reason. A failing worker is waiting even while it tries again.
func (s Status) Health(component string) eventstore.Health {
	if !s.FailingSince.IsZero() && s.State != Standby && s.State != Stopped {
		if s.Since = s.FailingSince; s.State == Running {
			s.State, s.Reason = Waiting, s.LastError
		}
	}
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
	if failed := w.currentFailure(); failed.Failing() {
		s.FailingSince, s.LastError = failed.FailingSince, failed.LastError.Error
	}
	return s
}

// currentFailure returns the worker's progress and failure. The caller holds mu.
func (w *Worker) currentFailure() report.Worker {
	running := w.status.State == Running
	if running && time.Since(w.status.Since) > report.Quiet { // an idle worker may have no success to show
		w.failures.Expire(report.Quiet)
	}
	r := w.failures.Fill(report.Worker{})
	// Holding the lease shows that the database accepts writes again. If the next attempt fails, the failure continues.
	if running && r.Failing() && time.Since(w.status.Since) > time.Second &&
		(r.LastError.Cause == report.DatabaseUnavailable || r.LastError.Cause == report.ReadOnly) {
		r.FailingSince = time.Time{}
	}
	return r
}

// report returns the worker's entry in the report of the process.
func (w *Worker) report() report.Worker {
	w.mu.Lock()
	r, state := w.currentFailure(), w.status.State
	folded := w.folded
	w.mu.Unlock()
	if state == Running && w.spec.Obstacle != nil {
		since, err := w.spec.Obstacle()
		w.obstacles.Observe(since, err, report.BrokerUnreachable)
	}
	switch blocked := w.obstacles.Fill(report.Worker{}); {
	case blocked.Failing() && !r.Failing():
		if r.Progress.Before(blocked.FailingSince) { // later progress would end the failures of earlier owners
			blocked.Progress = r.Progress
		}
		if r = blocked; state == Running {
			state = Waiting
		}
	case r.LastError == nil:
		r.LastError = blocked.LastError
	}
	r.Kind, r.Name, r.Version, r.Segment = report.Consumer, w.spec.Name, w.spec.Version, w.spec.Segment
	r.Owner, r.State = w.owner, string(state)
	r.Folded = folded
	return r
}

// Fail records a failed attempt, and sets the state in which the worker waits for the next one.
func (w *Worker) Fail(state State, err error) {
	w.setState(state, err.Error(), logText(err, err.Error()))
	w.recordFailure(err)
}

// RedactedError is a failure whose text may quote personal data. It is stored, but Log is logged in its place.
type RedactedError struct {
	Err error
	Log string
}

func (e *RedactedError) Error() string { return e.Err.Error() }
func (e *RedactedError) Unwrap() error { return e.Err }

// logText returns the text to log for err, which is reason unless err is redacted.
func logText(err error, reason string) string {
	if redacted, ok := errors.AsType[*RedactedError](err); ok {
		if prefix, wrapped := strings.CutSuffix(err.Error(), redacted.Error()); wrapped {
			return prefix + redacted.Log
		}
		return redacted.Log
	}
	return reason
}

func (w *Worker) recordFailure(err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	cause := report.Other
	if w.status.State == Retrying {
		cause = report.HandlerError
	}
	w.failures.Fail(err, cause)
	w.onlyAcquireFailed = false
}

func (w *Worker) failToAcquire(err error) {
	w.SetState(Waiting, err.Error())
	w.mu.Lock()
	defer w.mu.Unlock()
	w.onlyAcquireFailed = w.failures.Fail(err, report.Other) || w.onlyAcquireFailed
}

// endFailure ends a failure that the change to state makes obsolete. The caller holds mu.
func (w *Worker) endFailure(state State) {
	switch {
	case state == Paused, w.onlyAcquireFailed && (state == Standby || state == Running):
		w.failures.Expire(0)
		w.obstacles.Expire(0)
		w.onlyAcquireFailed = false
	case state == Running && w.status.State == Standby: // another process may have succeeded meanwhile
		w.failures.Expire(report.Quiet)
		w.obstacles.Expire(report.Quiet)
	}
}

// SetState sets the worker's state and reason, and logs a change of state.
func (w *Worker) SetState(state State, reason string) { w.setState(state, reason, reason) }

func (w *Worker) setState(state State, reason, logged string) {
	w.mu.Lock()
	w.endFailure(state)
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
	w.log.Log(context.Background(), level, "consumer "+string(state), "from", string(old), "reason", logged)
}

func (w *Worker) setApplied(p Progress) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.status.Applied = p.Floor()
}

// SetFolded sets the progress in memory that the report of the process shows.
func (w *Worker) SetFolded(f report.Folded) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.folded = f
}

func (w *Worker) setParked(counts parking.Counts) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.status.Parked = counts
}
