package admin

import (
	"cmp"
	"context"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/bulk"
)

// Summary is an instance in a list.
type Summary struct {
	Saga    string `json:"saga"`
	Key     string `json:"key"`
	Run     int    `json:"run"`
	Version int    `json:"version"`
	Kind    string `json:"kind"`
	State   string `json:"state"`
	// Stuck: it does not go on by itself, as [Explain] says. Reasons are those of all its problems, the most telling first.
	// Reason, Step, Text and StuckSince are of the one that counts most, beside that it is paused.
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

// Page is a part of a list.
type Page struct {
	Sagas []Summary `json:"sagas"`
	// Next is where the list goes on, for Filter.After; empty at its end. A page may have few instances or none although
	// more follow: what is asked for was not among those that one page looks at.
	Next string `json:"next,omitempty"`
}

// List returns a page of the instances that f selects: those of a state by when they changed or ended, the others by key; the
// oldest first. With Stuck or Reason first come those that managers have stored as stuck, by since when they are, then those
// that are paused, then those of which the state of letters, timers, answers and consumers says that they do not go on. Each
// is judged by the rule of [Explain], so that the two agree. What is read is what is listed and a bounded rest, by indexes,
// among any number of instances that go on. What changes between two pages may be missed or seen twice, and so may an instance
// whose command was sent again to a dispatcher that does not run; nothing else is. Of the options it takes [InSchema], [At]
// and [OverdueAfter].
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
		l := &listing{inspection: common, f: f, judged: map[instanceID]*inspection{}}
		if f.judged() {
			return l.listStuck(ctx, after)
		}
		return l.listOrdered(ctx, after)
	})
}

// listOrdered reads a page in the order of one index, and adds the problems of its instances.
func (l *listing) listOrdered(ctx context.Context, after *listCursor) (page Page, err error) {
	q := l.f.query(l.clock())
	if after != nil {
		column := l.f.order().column
		q.Seek(column == "", "(s.key, s.run) > (%s, %s::int)", after.Key, after.Run)
		q.Seek(column != "", column+" >= %[1]s::timestamptz AND ("+q.Order+") > (%[1]s::timestamptz, %[2]s, %[3]s::int)", after.At, after.Key, after.Run)
	}
	sql := q.PageSQL(summaryColumns, "{schema}.sagas s", l.f.Limit)
	rows, _ := l.tx.Query(ctx, l.sql(sql), q.Args...)
	if page.Sagas, page.Next, err = bulk.ReadPage(rows, l.f.Limit, (*Summary).targets, l.f.cursorAt); err != nil {
		return page, err
	}
	var found []candidate
	for _, s := range page.Sagas {
		if s.EndedAt.IsZero() || len(l.open) > 0 { // only dead letters can affect an ended instance
			found = append(found, candidate{instanceID: instanceID{s.Key, s.Run}})
		}
	}
	if err := l.judge(ctx, found); err != nil {
		return page, err
	}
	for n, s := range page.Sagas {
		if r := l.judged[instanceID{s.Key, s.Run}]; r != nil {
			page.Sagas[n] = r.summary()
		}
	}
	return page, nil
}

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
