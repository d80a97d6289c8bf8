package admin

import (
	"cmp"
	"context"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/ops/bulk"
)

// Summary describes one instance in the result of [List].
type Summary struct {
	Saga    string `json:"saga"`
	Key     string `json:"key"`
	Run     int    `json:"run"`
	Version int    `json:"version"`
	Kind    string `json:"kind"`
	State   string `json:"state"`
	// Stuck is as in [Explanation]. Reasons lists all problems, most specific first. Reason, Step, Text and StuckSince
	// describe the main problem. A pause is the main problem only if nothing else blocks the instance.
	Stuck      bool      `json:"stuck"`
	Reasons    []string  `json:"reasons,omitempty"`
	Reason     string    `json:"reason,omitempty"`
	Step       string    `json:"step,omitempty"`
	Text       string    `json:"text,omitempty"`
	StuckSince time.Time `json:"stuck_since,omitzero"`
	PausedAt   time.Time `json:"paused_at,omitzero"`
	Awaits     string    `json:"awaits,omitempty"`
	StartedAt  time.Time `json:"started_at"`
	ChangedAt  time.Time `json:"changed_at"`
	EndedAt    time.Time `json:"ended_at,omitzero"`
}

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
// first. With Filter.Stuck or Filter.Reason, instances marked as stuck come first, then paused ones, then those blocked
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
	return read(ctx, db, o, "list", func(tx pgx.Tx) (page Page, err error) {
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
	q := l.filter.query(l.clock())
	if after != nil {
		column := l.filter.order().column
		q.Seek(column == "", "(s.key, s.run) > (%s, %s::int)", after.Key, after.Run)
		q.Seek(column != "", column+" >= %[1]s::timestamptz AND ("+q.Order+") > (%[1]s::timestamptz, %[2]s, %[3]s::int)", after.At, after.Key, after.Run)
	}
	sql := q.PageSQL(summaryColumns, "{schema}.sagas s", l.filter.Limit)
	rows, _ := l.tx.Query(ctx, l.sql(sql), q.Args...)
	if page.Sagas, page.Next, err = bulk.ReadPage(rows, l.filter.Limit, (*Summary).targets, l.filter.cursorAt); err != nil {
		return page, err
	}
	var found []candidate
	for _, s := range page.Sagas {
		if s.EndedAt.IsZero() || len(l.allDeadLetters) > 0 { // only dead letters can affect an ended instance
			found = append(found, candidate{instanceID: instanceID{s.Key, s.Run}})
		}
	}
	if err := l.inspectAll(ctx, found); err != nil {
		return page, err
	}
	for n, s := range page.Sagas {
		if r := l.inspected[instanceID{s.Key, s.Run}]; r != nil {
			page.Sagas[n] = r.summary()
		}
	}
	return page, nil
}

// cursorAt returns the cursor that continues the list after s.
func (f Filter) cursorAt(s Summary) listCursor {
	c := listCursor{Order: f.order().name, Key: s.Key, Run: s.Run}
	switch f.order() {
	case byChange:
		c.At = s.ChangedAt
	case byEnding:
		c.At = s.EndedAt
	}
	return c
}

const summaryColumns = `s.saga, s.key, s.run, s.version, s.kind, s.state, s.stuck, s.stuck_step, s.stuck_text, s.stuck_since, s.paused_at, s.awaits,
       s.started_at, s.changed_at, s.ended_at, s.stuck <> '', CASE WHEN s.stuck <> '' THEN ARRAY[s.stuck] END`

// targets returns the scan destinations for summaryColumns.
func (s *Summary) targets() []any {
	return []any{
		&s.Saga, &s.Key, &s.Run, &s.Version, &s.Kind, &s.State, &s.Reason, &s.Step, &s.Text, &s.StuckSince, &s.PausedAt, &s.Awaits,
		&s.StartedAt, &s.ChangedAt, &s.EndedAt, &s.Stuck, &s.Reasons,
	}
}

// instanceID identifies one run of an instance within its saga.
type instanceID struct {
	key string
	run int
}
