package overview

import (
	"cmp"
	"context"
	"slices"

	"github.com/daybook-go/daybook/saga/schedule"
)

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
