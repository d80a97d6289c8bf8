package admin

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgtype"

	"github.com/daybook-go/daybook/internal/bulk"
	"github.com/daybook-go/daybook/internal/flow"
	"github.com/daybook-go/daybook/internal/safetext"
)

// Filter selects instances of one saga.
type Filter struct {
	// Saga is needed.
	Saga string
	// Stuck selects those that do not go on by themselves. [List] finds them by the rule of [Explain]: also those whose timers
	// are overdue, whose answer does not come, whose commands do not move or are dead letters, and those that are paused. To an
	// [Operator], see [Matching], it selects what managers have stored as stuck.
	Stuck bool
	// Reason selects those that have a problem with it, one of the Reason… constants; with retrying also those that go on by
	// themselves. To an [Operator] it is one of those that managers store: dead_letter, reply_overdue, compensation_failed,
	// handler_missing, paused.
	Reason string
	// State is "running", "compensating", "completed" or "compensated".
	State string
	// Older selects those that have not changed for so long; with Stuck or Reason, that have had such a problem for so long.
	Older time.Duration
	// After is the Next of the page before; empty for the first page. Only [List] reads it and Limit.
	After string
	// Limit is how many a page has at most. Default 100, at most 1,000.
	Limit int
}

func (f Filter) validate() error {
	reasons := append(slices.Clone(storedReasons), ReasonTimerOverdue, ReasonOutboxBlocked, ReasonRetrying)
	states := []flow.State{"", flow.Running, flow.Compensating, flow.Completed, flow.Compensated}
	return cmp.Or(
		check.Required("Filter.Saga", f.Saga, flow.MaxKey, "name the saga"),
		check.That(f.Reason == "" || slices.Contains(reasons, f.Reason), "Filter.Reason", f.Reason, "is no reason", "use one of "+strings.Join(reasons, ", ")),
		check.That(slices.Contains(states, flow.State(f.State)), "Filter.State", f.State, "is no state", `use "running", "compensating", "completed" or "compensated"`),
		check.That(f.Older >= 0, "Filter.Older", f.Older, "is below 0", "name a time like 1h"),
		check.Limit(f.Limit))
}

// storedReasons are what managers keep in the rows of instances.
var storedReasons = []string{ReasonDeadLetter, ReasonReplyOverdue, ReasonCompensationFailed, ReasonHandlerMissing, ReasonPaused}

// judged reports whether what f asks for is found by the rule of Explain.
func (f Filter) judged() bool { return f.Stuck || f.Reason != "" }

// String is the filter as people read it.
func (f Filter) String() string {
	parts := []string{fmt.Sprintf("saga %q", f.Saga)}
	if f.Stuck || f.Reason != "" && f.Reason != flow.Paused {
		parts = append(parts, "stuck")
	}
	if f.Reason != "" {
		parts = append(parts, f.Reason)
	}
	if f.State != "" {
		parts = append(parts, "state "+f.State)
	}
	if f.Older > 0 {
		parts = append(parts, "for longer than "+f.Older.String())
	}
	return strings.Join(parts, ", ")
}

// index is an index of the table sagas: its name in cursors, its predicate and its time column.
type index struct{ name, where, column string }

var (
	byStuck   = index{"stuck", "s.stuck <> ''", "s.stuck_since"}
	byPause   = index{"paused", "s.paused_at IS NOT NULL", "s.paused_at"}
	byChange  = index{"changed", "s.ended_at IS NULL", "s.changed_at"} // within one state
	byEnding  = index{"ended", "s.ended_at IS NOT NULL", "s.ended_at"}
	byListKey = index{name: "key"}
)

func (f Filter) order() index {
	switch {
	case f.Reason == flow.Paused:
		return byPause
	case f.Stuck || f.Reason != "":
		return byStuck
	case f.State == "":
		return byListKey
	case flow.State(f.State).Over():
		return byEnding
	}
	return byChange
}

// listCursor is where a page ended: in an order, or in a stage of those that do not go on.
type listCursor struct {
	Order     string    `json:"o"`
	At        time.Time `json:"a,omitzero"`
	Key       string    `json:"k,omitempty"`
	Run       int       `json:"r,omitempty"`
	Name      string    `json:"n,omitempty"` // of a timer, or a sequence
	Number    int64     `json:"i,omitempty"` // of a timer, or a position
	Partition int       `json:"p,omitempty"`
	Over      bool      `json:"e,omitempty"` // at the end of the stage
}

// accepts reports whether a list with this filter can have returned the cursor.
func (f Filter) accepts(c listCursor) bool {
	ok := c.Order == f.order().name
	if f.judged() {
		n := stageNumber(c.Order)
		ok = n >= 0 && listStages[n].serves(f)
	}
	return ok && safetext.Valid(c.Key+c.Name) && c.Partition >= 0
}

func (c listCursor) String() string { return bulk.EncodeCursor(c) }

// query translates the filter into conditions on the table sagas, named s.
func (f Filter) query(now pgtype.Timestamptz) *bulk.Query {
	const older = " < coalesce(%s::timestamptz, clock_timestamp()) - %s::interval"
	q, by := &bulk.Query{Order: "s.key, s.run"}, f.order()
	q.Seek(true, "s.saga = %s", f.Saga)
	if by == byListKey {
		q.Filter(f.Older > 0, "s.changed_at"+older, now, f.Older)
		return q
	}
	q.Order, q.Indexed = by.column+", "+q.Order, append(q.Indexed, by.where)
	q.Seek(f.Older > 0, by.column+older, now, f.Older)
	q.Seek(by == byChange, "s.state = %s", f.State)
	q.Filter(by != byChange && f.State != "", "s.state = %s", f.State)
	q.Filter(by == byStuck && f.Reason != "", "s.stuck = %s", f.Reason)
	q.Filter(by == byPause && f.Stuck, "s.stuck <> ''")
	return q
}
