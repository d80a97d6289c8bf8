// Package overview reads the state of a store and its workers, and ranks the problems in it. The CLI, the console and
// the gauges all show this reading, so they agree.
//
// Ages are measured by the database's clock. The JSON form is the output of `daybook status -o json`.
package overview

import (
	"fmt"
	"time"

	"github.com/daybook-go/daybook/eventstore/privacy/erasure"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/base/finding"
	"github.com/daybook-go/daybook/internal/command/dispatch/commandadmin"
	"github.com/daybook-go/daybook/internal/command/dispatch/queue"
	"github.com/daybook-go/daybook/internal/evolution/tagadmin"
	"github.com/daybook-go/daybook/internal/ops/findingstore"
	"github.com/daybook-go/daybook/internal/projection/versions"
	"github.com/daybook-go/daybook/internal/projection/viewcheck"
	"github.com/daybook-go/daybook/internal/store/blocking"
	"github.com/daybook-go/daybook/internal/store/placement"
	"github.com/daybook-go/daybook/internal/store/tenantsql"
	"github.com/daybook-go/daybook/internal/worker/report"
	"github.com/daybook-go/daybook/projection/admin"
)

// Reading is the state of a store at one moment.
type Reading struct {
	At     time.Time `json:"at"`
	Schema string    `json:"schema"`
	// Development is set if `daybook dev` has marked the database.
	Development bool `json:"development,omitempty"`
	// Shard is empty unless the store is a shard.
	Shard string `json:"shard,omitempty"`
	// Tenants holds the tenants that are suspended, moving or being deleted.
	Tenants map[tenancy.State]TenantGroup `json:"inactive_tenants,omitempty"`
	// Moves holds the moves of tenants that are unfinished or have an error, if the store has the directory.
	Moves []placement.Move `json:"moves,omitempty"`
	// Problems are ordered by urgency.
	Problems []Problem `json:"problems"`
	// Unknown names the parts that could not be read. Their fields are zero or incomplete.
	Unknown []Part `json:"unknown,omitempty"`
	// Locks are the lasting locks on the tables of the store and its projections, by holder.
	Locks []blocking.Hold `json:"locks,omitempty"`
	// Standbys is set while commits wait for a synchronous standby.
	Standbys *blocking.Standbys `json:"standbys,omitempty"`
	Log      Log                `json:"log"`
	// Consumers are ordered by name and version. A shadow follows the version that it rebuilds.
	Consumers []Consumer `json:"consumers"`
	// Outbox holds the unpublished messages, and DeadLetters those of all consumers in service.
	Outbox        Backlog   `json:"outbox"`
	DeadLetters   Backlog   `json:"dead_letters"`
	Sagas         []Saga    `json:"sagas"`
	OverdueTimers Backlog   `json:"overdue_timers"` // of sagas
	Schedules     Schedules `json:"schedules"`
	Erasures      Backlog   `json:"pending_erasures"`
	// WaitingCommands holds the queued commands that have had to wait, by their cause; see [WaitCauses].
	WaitingCommands map[queue.Cause]Backlog `json:"waiting_commands,omitempty"`
	// Mirrors are ordered by name.
	Mirrors []Mirror `json:"mirrors,omitempty"`
	// Tags holds the tags and unique keys.
	Tags []tagadmin.Status `json:"tags,omitempty"`
	// Results say how the work of the live processes has ended, the worst first.
	Results []Result `json:"results"`
	// Processes are ordered by start time, live ones first.
	Processes []report.Process `json:"processes"`
	// SpeedupsOff are ordered by speed-up and subject.
	SpeedupsOff []SpeedupOff `json:"speedups_off"`

	unread         []unreadPart
	holds          []blocking.Hold // of the whole database
	places         versions.Places // read only if a table outside the store is locked
	readsWait      bool            // a table of the store or a projection is locked against reads
	denied         []string        // the optional tables that the role may not read
	deniedRoles    []string        // connected, but without access to the store; read only if a process is lost
	unguarded      bool            // the store has tenants, but does not check appends
	cluster        string
	knownShards    []string                  // the directory knows all; another shard knows only the directory
	copies         map[string]tenantsql.Copy // of a shard: the tenants that it has, had or places
	adopted        bool                      // another store adopts this one, which is read-only
	everErased     bool
	deletion       erasure.Status // the oldest unfinished deletion of a stream, or zero
	diskFull       bool
	readOnly       bool
	absent         *blocking.Standbys // see [blocking.Scene]
	refused        string             // what the server refuses, as a sentence
	fullLimit      string             // the limit of connections that is used up
	oldest         openTransaction
	failedCommands commandadmin.Failures
	crashes        []restarting // the likely cause first
	failing        []failingWork
	noRelay        bool
	projections    []admin.Status
	differing      []viewcheck.Differing
	windows        []lateEvents
	waiting        []typeWait
	pauses         []pausedType
	findings       []findingstore.Stored // neither accepted nor suspicions
	suspected      []findingstore.Stored // not accepted
	keptDuplicates []string              // the unique keys whose duplicates are accepted
	missingHistory finding.Finding       // set even if the finding is accepted
}

// Backlog is a number of waiting items and the age of the oldest.
type Backlog struct {
	Count int64         `json:"count"`
	Age   time.Duration `json:"age_ns"`
	// Estimated reports that there were too many rows to count.
	Estimated bool `json:"estimated,omitempty"`
}

func (b *Backlog) add(o Backlog) {
	*b = Backlog{b.Count + o.Count, max(b.Age, o.Age), b.Estimated || o.Estimated}
}

// age returns the time from t to the reading, or 0 for the zero time.
func (r *Reading) age(t time.Time) time.Duration {
	if t.IsZero() {
		return 0
	}
	return max(r.At.Sub(t), 0)
}

// Span formats a duration in its largest unit, such as "45s" or "3h".
func Span(d time.Duration) string {
	switch {
	case d < time.Minute:
		return fmt.Sprintf("%ds", int(d.Seconds()))
	case d < time.Hour:
		return fmt.Sprintf("%dm", int(d.Minutes()))
	case d < 48*time.Hour:
		return fmt.Sprintf("%dh", int(d.Hours()))
	}
	return fmt.Sprintf("%dd", int(d.Hours()/24))
}
