package overview

import (
	"context"
	"time"

	"github.com/daybook-go/daybook/saga/admin"
	"github.com/daybook-go/daybook/saga/schedule"
)

// Saga counts the unfinished instances of a saga. Each number stops at [admin.CountsCap].
//
// Stuck also counts the instances that `daybook saga list --stuck` finds on its first page, such as those with an overdue
// reply. It leaves out those that are only paused.
type Saga struct {
	admin.Count
	// StuckBy divides Stuck by reason, such as [admin.ReasonCompensationFailed].
	StuckBy map[string]int `json:"stuck_by_reason"`
	// MoreStuck reports that Stuck may be too low.
	MoreStuck bool `json:"more_stuck,omitempty"`

	example admin.Summary // the first stuck instance
}

// maxListed bounds the stuck instances of a saga, and the troubled schedules, that a reading inspects.
const maxListed = 20

func (r *reader) readSagas(ctx context.Context) error {
	counts, err := admin.Counts(ctx, r.tx, admin.InSchema(r.Schema))
	if err != nil {
		return err
	}
	r.Sagas = make([]Saga, len(counts))
	for i, c := range counts {
		r.Sagas[i] = Saga{Count: c, StuckBy: map[string]int{}}
		r.OverdueTimers.add(Backlog{int64(c.Timers), r.age(c.OverdueSince), c.Timers == admin.CountsCap})
		if err := r.readStuck(ctx, &r.Sagas[i]); err != nil {
			return err
		}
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
	page, err := admin.List(ctx, r.tx, admin.Filter{Saga: s.Saga, Stuck: true, Limit: maxListed}, admin.InSchema(r.Schema))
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
	s.MoreStuck = page.Next != ""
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
	// Summary names the first of the late and failed ones.
	Summary schedule.Summary `json:"-"`
}

func (r *reader) readSchedules(ctx context.Context) error {
	s, err := schedule.Summarize(ctx, r.tx, schedule.InSchema(r.Schema), schedule.AtMost(maxListed))
	r.Schedules = Schedules{Total: s.Schedules, Late: Backlog{Count: int64(s.Late)}, Failed: s.Failed, Summary: s}
	if len(s.Troubled) > 0 {
		r.Schedules.Late.Age = s.Troubled[0].Late
	}
	return err
}

func (r *reader) readErasures(ctx context.Context) error {
	var oldest time.Time
	err := r.row(ctx, erasuresSQL, []any{maxCounted}, &r.Erasures.Count, &oldest)
	r.Erasures.Age, r.Erasures.Estimated = r.age(oldest), r.Erasures.Count == maxCounted
	return err
}

const erasuresSQL = `
SELECT count(*), min(requested_at) FROM (SELECT requested_at FROM {schema}.erasures WHERE completed_at IS NULL ORDER BY number LIMIT $1) e`
