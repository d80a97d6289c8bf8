package admin

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/base/safetext"
	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/internal/saga/store"
	"github.com/daybook-go/daybook/internal/store/bulk"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// Page is one page of [List].
type Page struct {
	Sagas []Summary `json:"sagas"`
	// Next is the cursor for Filter.After, empty on the last page. A page examines a bounded number of rows, so it may be short
	// or empty although more follow.
	Next string `json:"next,omitempty"`
}

// List returns a page of the instances that f selects. It accepts [InSchema], [At] and [OverdueAfter].
//
// Instances are sorted by key. With Filter.State, they are sorted by the time of their last change or their end, oldest
// first. With Filter.Newest, Outcome, Since or Until, they are sorted by that time, newest first.
//
// With Filter.Stuck or Filter.Reason, instances marked as stuck come first, then paused ones, then those blocked
// by dead letters, timers, answers or consumers. List and [Explain] use the same rules. The cost does not grow with the
// number of healthy instances.
//
// An instance may be missed or repeated only if it changes between pages, or if its command was resent to a dispatcher
// that is not running.
func List(ctx context.Context, db DB, f Filter, options ...ExplainOption) (Page, error) {
	if err := f.validate(); err != nil {
		return Page{}, err
	}
	after, err := bulk.DecodeCursor(check, f.After, f.accepts)
	if err != nil {
		return Page{}, err
	}
	f.Limit = cmp.Or(f.Limit, bulk.DefaultLimit)
	o := applyOptions(options)
	return read(ctx, db, &o, "list", func(tx pgx.Tx) (page Page, err error) {
		if err := o.confine(&f); err != nil {
			return page, err
		}
		defer func() { o.shorten(page.Sagas) }()
		common, err := o.inspect(ctx, tx, f.Saga)
		if err != nil {
			return page, err
		}
		l := &listing{inspection: common, filter: f, inspected: map[instanceID]*inspection{}}
		if f.byProblem() {
			return l.listStuck(ctx, after)
		}
		return l.listOrdered(ctx, after)
	})
}

// listOrdered reads a page in the order of one index, and adds the problems of its instances.
func (l *listing) listOrdered(ctx context.Context, after *listCursor) (page Page, err error) {
	sql, args := l.filter.pageSQL(l.clock(), after)
	if l.filter.newestFirst() { // with stale statistics, the planner would read and sort every instance
		if _, err := l.tx.Exec(ctx, store.OrderedPlans+", "+pgsql.NoJITSQL); err != nil {
			return page, err
		}
	}
	rows, _ := l.tx.Query(ctx, l.sql(sql), args...)
	if page.Sagas, page.Next, err = bulk.ReadPage(rows, l.filter.Limit, (*Summary).targets, l.filter.cursorAt); err != nil {
		return page, err
	}
	return page, l.describeAll(ctx, page.Sagas)
}

// pageSQL returns the statement and the arguments for the page that follows a cursor.
func (f Filter) pageSQL(now pgtype.Timestamptz, after *listCursor) (string, []any) {
	if f.newestFirst() {
		return f.newestSQL(now, after)
	}
	q := f.query(now)
	if after != nil {
		column := f.order().column
		q.Seek(column == "", "(s.key, s.run) > (%s, %s::int)", after.Key, after.Run)
		q.Seek(column != "", column+" >= %[1]s::timestamptz AND ("+q.Order+") > (%[1]s::timestamptz, %[2]s, %[3]s::int)", after.At, after.Key, after.Run)
	}
	sql := q.PageSQL(summaryColumns, "{schema}.sagas s", f.Limit)
	return sql, q.Args
}

// cursorAt returns the cursor that continues the list after s.
func (f Filter) cursorAt(s Summary) listCursor {
	c := listCursor{Order: f.order().name, Key: s.Key, Run: s.Run}
	switch f.order() {
	case byChange:
		c.At = s.ChangedAt
	case byEnding:
		c.At = s.EndedAt
	case byTime:
		c.At = cmp.Or(s.EndedAt, s.ChangedAt)
		c.Key = f.ownBound(s.Key)
	}
	return c
}

// instanceID identifies one run of an instance within its saga.
type instanceID struct {
	key string
	run int
}

// Filter selects instances of one saga.
type Filter struct {
	// Saga is the name of the saga. It is required.
	Saga string
	// Tenant selects the instances of one tenant, in a store with tenants.
	Tenant string
	// Stuck selects the instances that need intervention. [List] applies the rule of [Explain], which includes overdue
	// timers and answers, stalled commands, dead letters and pauses. [Matching] selects only the instances that a
	// manager has marked as stuck.
	Stuck bool
	// Reason selects the instances with this problem. It is one of the Reason constants. [Matching] accepts only the
	// reasons that managers store: dead_letter, reply_overdue, compensation_failed, handler_missing and paused.
	Reason string
	// State is "running", "compensating", "completed" or "compensated".
	State string
	// Older is the minimum time since the instance last changed. With Stuck or Reason, it is the minimum age of the
	// problem.
	Older time.Duration
	// Outcome selects the instances that have ended with this outcome. It is one of the Outcome constants.
	Outcome string
	// Since and Until select by the time of an instance's end, or of its last change if it is unfinished. Since is
	// inclusive, and Until is not.
	Since, Until time.Time
	// Newest sorts by that time, newest first, as Outcome, Since and Until do. Only [List] accepts these four fields, and
	// not together with Stuck or Reason.
	Newest bool
	// After is [Page.Next] of the previous page, or empty for the first page. Only [List] uses After and Limit.
	After string
	// Limit is the page size, at most 1,000. The default is 100.
	Limit int
}

func (f Filter) validate() error {
	reasons := append(slices.Clone(storedReasons), ReasonTimerOverdue, ReasonOutboxBlocked, ReasonRetrying)
	states := []flow.State{"", flow.Running, flow.Compensating, flow.Completed, flow.Compensated}
	return cmp.Or(
		check.Required("Filter.Saga", f.Saga, flow.MaxKey, "name the saga"),
		check.That(f.Tenant == "" || tenancy.CheckName(f.Tenant) == nil, "Filter.Tenant", f.Tenant, "is not a tenant's name", "see `daybook tenant list`"),
		check.That(f.Reason == "" || slices.Contains(reasons, f.Reason), "Filter.Reason", f.Reason, "is not a known reason", "use one of "+strings.Join(reasons, ", ")),
		check.That(slices.Contains(states, flow.State(f.State)), "Filter.State", f.State, "is not a known state", `use "running", "compensating", "completed" or "compensated"`),
		check.That(f.Older >= 0, "Filter.Older", f.Older, "is negative", "use a duration such as 1h"),
		f.validateNewest(),
		check.Limit(f.Limit))
}

// storedReasons are the reasons that managers store with instances.
var storedReasons = []string{ReasonDeadLetter, ReasonReplyOverdue, ReasonCompensationFailed, ReasonHandlerMissing, ReasonPaused}

// byProblem reports whether the filter selects by problem, which needs the rules of [Explain].
func (f Filter) byProblem() bool { return f.Stuck || f.Reason != "" }

// String describes the filter.
func (f Filter) String() string {
	parts := []string{fmt.Sprintf("saga %q", f.Saga)}
	if f.Tenant != "" {
		parts = append(parts, "tenant "+f.Tenant)
	}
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
	if f.Outcome != "" {
		parts = append(parts, "outcome "+f.Outcome)
	}
	if !f.Since.IsZero() {
		parts = append(parts, "since "+f.Since.Format(time.RFC3339))
	}
	if !f.Until.IsZero() {
		parts = append(parts, "until "+f.Until.Format(time.RFC3339))
	}
	if f.Newest {
		parts = append(parts, "newest first")
	}
	return strings.Join(parts, ", ")
}

// index describes an index of the table sagas by its name in cursors, its predicate and its time column.
type index struct{ name, where, column string }

var (
	byStuck  = index{"stuck", "s.stuck <> ''", "s.stuck_since"}
	byPause  = index{"paused", "s.paused_at IS NOT NULL", "s.paused_at"}
	byChange = index{"changed", "s.ended_at IS NULL", "s.changed_at"} // within one state
	byEnding = index{"ended", "s.ended_at IS NOT NULL", "s.ended_at"}
	byKey    = index{name: "key"}
	byTime   = index{name: "newest"} // byEnding and byChange together, backwards
)

// order returns the index that serves the filter.
func (f Filter) order() index {
	switch {
	case f.newestFirst():
		return byTime
	case f.Reason == flow.Paused:
		return byPause
	case f.byProblem():
		return byStuck
	case f.State == "":
		return byKey
	case flow.State(f.State).Over():
		return byEnding
	}
	return byChange
}

// listCursor marks the end of a page. Order names an index or a stage.
type listCursor struct {
	Order     string    `json:"o"`
	At        time.Time `json:"a,omitzero"`
	Key       string    `json:"k,omitempty"`
	Run       int       `json:"r,omitempty"`
	Name      string    `json:"n,omitempty"` // a timer's name or a partition key
	Number    int64     `json:"i,omitempty"` // a timer's ID or an outbox position
	Partition int       `json:"p,omitempty"`
	StageDone bool      `json:"e,omitempty"` // the stage has no more candidates
}

func (f Filter) accepts(c listCursor) bool {
	ok := c.Order == f.order().name
	if f.byProblem() {
		n := stageNumber(c.Order)
		ok = n >= 0 && listStages[n].serves(f)
	}
	return ok && safetext.Valid(c.Key+c.Name) && c.Partition >= 0
}

func (c listCursor) String() string { return bulk.EncodeCursor(c) }

// olderSQL follows a time column, and takes the current time and an age. The subquery lets an index serve it.
const olderSQL = " < (SELECT coalesce(%s::timestamptz, clock_timestamp()) - %s::interval)"

// query translates the filter into conditions on the table sagas, with the alias s.
func (f Filter) query(now pgtype.Timestamptz) *bulk.Query {
	q, by := &bulk.Query{Order: "s.key, s.run"}, f.order()
	q.Seek(true, "s.saga = %s", f.Saga)
	first, end := tenancy.Range(f.Tenant)
	q.Seek(f.Tenant != "", "s.key >= %s AND s.key < %s", first, end)
	if by == byKey {
		q.Filter(f.Older > 0, "s.changed_at"+olderSQL, now, f.Older)
		return q
	}
	q.Order, q.Indexed = by.column+", "+q.Order, append(q.Indexed, by.where)
	q.Seek(f.Older > 0, by.column+olderSQL, now, f.Older)
	q.Seek(by == byChange, "s.state = %s", f.State)
	q.Filter(by != byChange && f.State != "", "s.state = %s", f.State)
	q.Filter(by == byStuck && f.Reason != "", "s.stuck = %s", f.Reason)
	q.Filter(by == byPause && f.Stuck, "s.stuck <> ''")
	return q
}
