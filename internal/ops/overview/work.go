package overview

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/daybook-go/daybook/saga/admin"
	"github.com/daybook-go/daybook/saga/schedule"
)

// Saga counts the unfinished instances of a saga. Each number is capped at [admin.CountsCap].
//
// Stuck also counts the instances that `daybook saga list --stuck` finds on its first page, such as those with an
// overdue reply. It leaves out those that are only paused.
type Saga struct {
	admin.Count
	// StuckBy divides Stuck by reason, such as [admin.ReasonCompensationFailed].
	StuckBy map[string]int `json:"stuck_by_reason"`
	// MoreStuck reports that Stuck may be too low.
	MoreStuck bool `json:"more_stuck,omitempty"`

	example admin.Summary // the first stuck instance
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
		r.OverdueTimers.add(Backlog{int64(c.Timers), r.age(c.OverdueSince), c.Timers == admin.CountsCap})
		s := &r.Sagas[i]
		if err := r.readStuck(ctx, s); err != nil {
			return err
		}
		s.MoreStuck = s.MoreStuck && (s.Stuck < s.Running+s.Compensating || s.Stuck >= admin.CountsCap)
	}
	return nil
}

func (r *reader) readStuck(ctx context.Context, s *Saga) error {
	stored := s.Stuck
	if s.Running+s.Compensating+stored == 0 {
		return nil
	}
	if stored > 0 {
		if err := r.row(ctx, stuckSQL, []any{s.Saga, admin.CountsCap}, &s.StuckBy); err != nil {
			return err
		}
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
		if instance.Reason == admin.ReasonPaused {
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
SELECT json_object_agg(stuck, n) FROM (
  SELECT stuck, count(*) AS n FROM (SELECT stuck FROM {schema}.sagas WHERE saga = $1 AND stuck <> '' ORDER BY stuck_since LIMIT $2) s GROUP BY stuck) g`

// Schedules summarizes the cron schedules.
type Schedules struct {
	Total int     `json:"total"`
	Late  Backlog `json:"late"`
	// Failed counts the schedules whose last run failed.
	Failed int `json:"failed"`
	// Removed counts the late or failed schedules that no process defines, although a scheduler runs. Their rows outlive
	// the job or tenant, so Late and Failed leave them out.
	Removed int `json:"removed"`
	// Summary names the first of the late and failed ones, including removed ones.
	Summary schedule.Summary `json:"-"`

	mostLate, failed schedule.Trouble
}

func (r *reader) readSchedules(ctx context.Context) error {
	all, err := schedule.Summarize(ctx, r.tx, schedule.InSchema(r.Schema), schedule.AtMost(maxCounted))
	var running bool
	if err == nil && len(all.Troubled) > 0 {
		err = r.row(ctx, schedulerSQL, nil, &running)
	}
	s := Schedules{Total: all.Schedules, Summary: all}
	for _, t := range all.Troubled { // sorted by lateness, worst first
		if t.Orphaned && running {
			s.Removed++
			continue
		}
		if t.Late > 0 {
			s.Late.add(Backlog{1, t.Late, all.More > 0})
			s.mostLate = cmp.Or(s.mostLate, t)
		}
		if !t.Failed.IsZero() {
			s.Failed++
			s.failed = cmp.Or(s.failed, t)
		}
	}
	if extra := len(all.Troubled) - maxListed; extra > 0 {
		s.Summary.Troubled, s.Summary.More = slices.Clone(all.Troubled[:maxListed]), all.More+extra
	}
	r.Schedules = s
	return err
}

// schedulerSQL looks for a schedule that is not orphaned.
const schedulerSQL = `SELECT EXISTS (SELECT FROM {schema}.schedules WHERE seen_at > clock_timestamp() - interval '5 minutes')`

func (r *reader) readErasures(ctx context.Context) error {
	var oldest time.Time
	err := r.row(ctx, erasuresSQL, []any{maxCounted}, &r.Erasures.Count, &oldest)
	r.Erasures.Age, r.Erasures.Estimated = r.age(oldest), r.Erasures.Count == maxCounted
	return err
}

const erasuresSQL = `
SELECT count(*), min(requested_at) FROM (SELECT requested_at FROM {schema}.erasures WHERE completed_at IS NULL ORDER BY number LIMIT $1) e`
