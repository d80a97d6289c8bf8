// Package report records in the database how each process and its workers are doing, so that operators need not guess
// it from lag. A process has one row in the table processes. [Read] returns the rows.
//
// A worker keeps its successes and failures in a [Tracker], and adds itself to the [Reporter] of its process. The
// Reporter sends the row with the lease renewals, or alone if there are none.
//
// A [Tally] counts how commands, reads, saga steps and jobs end. Its results travel in the same row. Only the end of a
// problem causes a write of its own. The row also has the speed-ups that are off; see [Tally.IncludeSpeedups].
//
// # Invariants
//
//   - A report that cannot be written stops nothing and costs no lease.
//   - A failure lasts until the worker succeeds. Retries, changes of state and lease handovers do not end it.
//   - Only Failure.Error can quote a payload. An erasure removes every such text that is older than its completion.
package report

import (
	"time"

	"github.com/daybook-go/daybook/internal/command/ability"
)

// Process is the report of one process. All times are by the database's clock.
type Process struct {
	// ID has the form "host/pid/random", followed by a [registry.SessionSuffix] if the process has one.
	ID   string `json:"id"`
	Host string `json:"host"`
	PID  int    `json:"pid"`
	// Build identifies the executable. Version is its module version or VCS revision, if it has one.
	Build   string `json:"build"`
	Version string `json:"version,omitempty"`
	// Roles are the roles of the App. They are empty for the components of a test kit.
	Roles   []string  `json:"roles"`
	Started time.Time `json:"started"`
	// Seen is the time of the latest report.
	Seen time.Time `json:"seen"`
	// State is [Alive], [Stopped] or [Lost]. The workers of a process that is not alive are history.
	State   string   `json:"state"`
	Workers []Worker `json:"workers"`
	// Leases are the unexpired leases of the workers.
	Leases []Lease `json:"leases"`
	// Results say how the work of the process has ended. They can be ten seconds out of date.
	Results []Result `json:"results"`
	// Attempts count each attempt of queued commands and jobs; see [Reporter.RecordAttempt].
	Attempts []Result `json:"attempts,omitempty"`
	// Verdicts outlast the window of Results, and the process.
	Verdicts []Verdicts `json:"-"`
	// Growing lists the backlogs of tenants that grow while the process works on them.
	Growing []Backlog `json:"growing_backlogs,omitempty"`
	// SpeedupsOff are the speed-ups that the App of the process lacks.
	SpeedupsOff []ability.Off `json:"speedups_off,omitempty"`
}

// The states of a process.
const (
	Alive   = "alive"
	Stopped = "stopped" // it has shut down cleanly
	Lost    = "lost"    // its sessions, renewals or reports have ceased: it was killed, is frozen, or cannot write to the database
)

// Lease names a segment that a process owns.
type Lease struct {
	Consumer string `json:"consumer"`
	Version  int    `json:"version"`
	Segment  int    `json:"segment"`
}

// Kind is the kind of a worker. It determines the meaning of Worker.Name.
type Kind string

// The kinds of workers.
const (
	// Consumer is a worker that competes for a lease: of a projection, saga, inbox, relay or dispatcher. Name, Version
	// and Segment are those of the table segments.
	Consumer     Kind = "consumer"
	Append       Kind = "append"       // the appends of the process, including inline views; Name is empty
	Timers       Kind = "timers"       // Name is the queue of a saga or a schedule
	Saga         Kind = "saga"         // buffered inputs and operator actions; Name is the saga
	Subscription Kind = "subscription" // Name is the topic
	Maintenance  Kind = "maintenance"  // Name is the task, such as "erasure"
	Mirror       Kind = "mirror"       // Version is that of its view
	// OutdatedHandler has left a command to other processes, because it cannot read what a newer release has stored. That
	// is normal during a deployment, so it is not failing. Name is the command type.
	OutdatedHandler Kind = "outdated_handler"
)

// Worker is the report of one worker.
type Worker struct {
	Kind    Kind   `json:"kind"`
	Name    string `json:"name,omitempty"`
	Version int    `json:"version,omitempty"`
	Segment int    `json:"segment,omitempty"`
	// Owner is the name under which a Consumer takes its lease.
	Owner string `json:"owner,omitempty"`
	// State is a word such as "running", "standby" or "waiting". A failing worker alternates between states, so use
	// [Worker.Failing] to find problems.
	State string `json:"state"`
	// Progress is when the worker last succeeded in this process. It can be half a minute out of date.
	Progress time.Time `json:"progress,omitzero"`
	// Folded is set while a Consumer builds a view. It can be a second or two out of date.
	Folded Folded `json:"folded,omitzero"`
	// FailingSince is the time of the first failure after the last success, or zero if the worker is not failing.
	FailingSince time.Time `json:"failing_since,omitzero"`
	// LastError is the latest failure. It is set while the worker is failing, and remains afterwards.
	LastError *Failure `json:"last_error,omitempty"`
	// Restarts counts the owners of a Consumer's segment that have died in a row without progress.
	Restarts int `json:"restarts,omitempty"`
	// UnknownEvent is the first event type that an OutdatedHandler has lacked, if any.
	UnknownEvent string `json:"unknown_event,omitempty"`
}

// Failing reports whether the worker has failed and not succeeded since.
func (w Worker) Failing() bool { return !w.FailingSince.IsZero() && w.LastError != nil }

// Failure is an error with its cause.
type Failure struct {
	Cause Cause `json:"cause"`
	// Object is the subject of the cause, if known, such as "table events". It never quotes a payload.
	Object string `json:"object,omitempty"`
	// Error is the text of the error, or "[erased]". It can quote a payload.
	Error string    `json:"error"`
	At    time.Time `json:"at"`
}

// ended is the state of a worker that was failing when it ended.
const ended = "ended"

// retired reports whether the worker has left its segment to others. Its failure stays in the row only so that the next
// owner continues it.
func (w Worker) retired() bool { return w.State == ended || w.State == "standby" }

// workerKey identifies a worker's task across processes.
type workerKey struct {
	kind Kind
	Lease
}

func (w Worker) key() workerKey { return workerKey{w.Kind, Lease{w.Name, w.Version, w.Segment}} }
