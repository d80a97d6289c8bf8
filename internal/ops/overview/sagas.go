package overview

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/ops/sagatools"
	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/internal/store/bulk"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/timers"
	"github.com/daybook-go/daybook/saga/admin"
)

// Saga counts the unfinished instances of a saga. Each number is capped at [flow.CountsCap].
//
// Stuck also counts the instances that `daybook saga list --stuck` finds on its first page, such as those with an
// overdue reply. It leaves out those that are only paused.
type Saga struct {
	admin.Count
	// StuckBy divides Stuck by reason, such as [admin.ReasonCompensationFailed].
	StuckBy map[string]int `json:"stuck_by_reason"`
	// MoreStuck reports that Stuck may be too low.
	MoreStuck bool `json:"more_stuck,omitempty"`
	// Ended counts the instances that have recently ended.
	Ended Ended `json:"ended"`

	example admin.Summary // the first stuck instance
	streak  *streak       // set if the saga has stopped completing
}

// maxListed bounds the stuck instances of a saga, and the troubled schedules, that a reading lists.
const maxListed = 20

// maxSkipped bounds how many instances that are stored as stuck a reading skips in order to find other stuck instances.
const maxSkipped = 200

func (r *reader) readSagas(ctx context.Context) error {
	counts, err := admin.Counts(ctx, r.tx, admin.InSchema(r.Schema))
	if err != nil {
		return err
	}
	r.Sagas = make([]Saga, len(counts))
	for i, c := range counts {
		r.Sagas[i] = Saga{Count: c, StuckBy: map[string]int{}}
		r.OverdueTimers.add(Backlog{int64(c.Timers), r.age(c.OverdueSince), c.Timers == flow.CountsCap})
		s := &r.Sagas[i]
		if err := r.readStuck(ctx, s); err != nil {
			return err
		}
		if err := r.readFailingSteps(ctx, s); err != nil {
			return err
		}
		s.MoreStuck = s.MoreStuck && (s.Stuck < s.Running+s.Compensating || s.Stuck >= flow.CountsCap)
	}
	return r.readEnded(ctx)
}

func (r *reader) readStuck(ctx context.Context, s *Saga) error {
	if s.Running+s.Compensating+s.Stuck == 0 {
		return nil
	}
	if s.Stuck > 0 {
		if err := r.row(ctx, stuckSQL, []any{s.Saga, flow.CountsCap}, &s.StuckBy); err != nil {
			return err
		}
	}
	s.Stuck = 0 // the list adds those that are not stored, with their reasons
	for _, stored := range s.StuckBy {
		s.Stuck += stored
	}
	if err := r.listStuck(ctx, s, ""); err != nil || s.Stuck > 0 || !s.MoreStuck {
		return err
	}
	// Paused instances have filled the page. A list by reason skips them.
	s.MoreStuck = false
	for _, reason := range []string{admin.ReasonDeadLetter, admin.ReasonTimerOverdue, admin.ReasonReplyOverdue, admin.ReasonHandlerMissing, admin.ReasonOutboxBlocked} {
		if err := r.listStuck(ctx, s, reason); err != nil || s.Stuck > 0 {
			s.MoreStuck = true
			return err
		}
	}
	return nil
}

// listStuck adds the instances of one page that are not stored as stuck.
func (r *reader) listStuck(ctx context.Context, s *Saga, reason string) error {
	stored, limit := s.Stuck, maxListed
	if stored <= maxSkipped && stored < s.Running+s.Compensating {
		limit += stored
	}
	page, err := admin.List(ctx, r.tx, admin.Filter{Saga: s.Saga, Stuck: true, Reason: reason, Limit: limit}, admin.InSchema(r.Schema))
	for i, instance := range page.Sagas { // those stored as stuck come first
		if !flow.MakesStuck(instance.Reason) {
			continue
		}
		if s.example.Key == "" {
			s.example = instance
		}
		if i >= stored {
			s.Stuck++
			s.StuckBy[instance.Reason]++
		}
		if r.age(instance.StuckSince) > r.age(s.StuckSince) {
			s.StuckSince = instance.StuckSince
		}
	}
	s.MoreStuck = s.MoreStuck || page.Next != ""
	return err
}

const stuckSQL = `
SELECT coalesce(json_object_agg(stuck, n), '{}') FROM (
  SELECT stuck, count(*) AS n FROM (SELECT stuck FROM {schema}.sagas WHERE saga = $1 AND stuck <> '' ORDER BY stuck_since LIMIT $2) s GROUP BY stuck) g`

// Timer is a timer of a saga instance.
type Timer struct {
	Saga, Key, Name string
	Due             time.Time
	// Error is that of the last failed attempt.
	Error string
}

// ListOverdueTimers returns the oldest of the timers that [Reading.OverdueTimers] counts.
func ListOverdueTimers(ctx context.Context, pool *pgxpool.Pool, schema string, limit int) (timers []Timer, err error) {
	err = bulk.Tx{ReadOnly: true}.Run(ctx, pool, func(tx pgx.Tx) error {
		sagas, err := sagatools.Names(ctx, tx, admin.InSchema(schema))
		if err != nil {
			return err
		}
		// With stale statistics, the planner would read and sort every overdue timer.
		if _, err := tx.Exec(ctx, "SELECT "+pgsql.NoSortSQL); err != nil {
			return err
		}
		rows, _ := tx.Query(ctx, pgsql.Expand(overdueTimersSQL, schema), sagas, limit)
		timers, err = pgx.CollectRows(rows, func(row pgx.CollectableRow) (t Timer, err error) {
			err = row.Scan(&t.Saga, &t.Name, &t.Due, &t.Error)
			t.Key, t.Name = splitTimerName(t.Name)
			return t, err
		})
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("read the overdue timers of schema %q: %w", schema, err)
	}
	return timers, nil
}

// splitTimerName returns the whole name if it is not that of an instance's timer.
func splitTimerName(stored string) (key, name string) {
	if ref, name, ok := flow.ParseTimer("", stored); ok {
		return ref.Key, name
	}
	return "", stored
}

var overdueTimersSQL = `
SELECT s.saga, t.name, t.due_at, t.error FROM unnest($1::text[]) s(saga), LATERAL (
  ` + timers.OverdueSQL("'saga:' || s.saga", "now() - interval '30 seconds'") + ` ORDER BY visible_at LIMIT $2::int) t
 ORDER BY t.due_at, s.saga, t.name LIMIT $2::int`

// EntryKind returns the kind of a saga's history entry for display.
func EntryKind(e admin.Entry) string {
	if e.Kind == string(flow.Undone) && strings.HasPrefix(e.Text, NothingToUndo) {
		return NothingToUndo
	}
	return flow.EntryKind(e.Kind, e.Text)
}

// NothingToUndo is shown in place of "undone" for a step that compensation has passed without an undo.
const NothingToUndo = "nothing to undo"

// EntryText returns the text of a saga's history entry for display beside its kind.
func EntryText(e admin.Entry) string {
	return flow.EntryText(EntryKind(e), e.Text, func(reason string) bool { return stuckCauses[reason] != "" })
}
