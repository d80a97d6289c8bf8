package scheduleadmin

import (
	"context"
	"fmt"
	"slices"

	"github.com/daybook-go/daybook/internal/worker/jobtimer"
)

func (s session) planRemove(j job, p *Plan) error {
	tenants := tenantsOf(j.schedules)
	whole := p.Tenant == ""
	defined := slices.ContainsFunc(j.schedules, func(c Schedule) bool { return c.Defined })
	switch {
	case defined && tenants[0] == "" && !j.schedules[0].Defined: // no request can name this schedule alone
		tenants = tenants[:1]
		whole = false
		p.Effect = "The job now has tenants. Its earlier schedule without a tenant is deleted, with its runs and its timers."
	case defined:
		return refuse("a running process still defines it: deploy the application without it first, or stop its runs with %s", Command(Pause, p.Job, p.Tenant))
	case len(tenants) > 1:
		p.Effect = fmt.Sprintf("The schedules of %d tenants are deleted, with their runs, their timers and any pause.", len(tenants))
	default:
		p.Effect = "The schedule is deleted, with its runs, its timers and any pause."
	}
	p.Risk = "This cannot be undone: if the job returns, it starts at its next slot."
	p.State = fmt.Sprint(len(tenants))
	p.write = func(ctx context.Context) error {
		if whole {
			if err := s.exec(ctx, unpauseJobSQL, p.Job); err != nil {
				return err
			}
		}
		return s.remove(ctx, p.Job, tenants)
	}
	return nil
}

// remove locks in the order of the runner: firing timers, firings, ticks.
func (s session) remove(ctx context.Context, job string, tenants []string) error {
	queue := jobtimer.FiringQueue(job)
	var names []string
	if err := s.row(ctx, firingTimersSQL, queue, tenants).Scan(&names); err != nil {
		return err
	}
	if err := s.cancelTimers(ctx, queue, names); err != nil {
		return err
	}
	if err := s.exec(ctx, removeSQL, job, tenants); err != nil {
		return err
	}
	ticks := make([]string, len(tenants))
	for i, tenant := range tenants {
		ticks[i] = jobtimer.TickName(job, tenant)
	}
	return s.cancelTimers(ctx, jobtimer.TickQueue, ticks)
}

const (
	// firingTimersSQL also finds the timers of runs that a pause has withdrawn.
	firingTimersSQL = `SELECT ARRAY(SELECT name FROM {schema}.timers WHERE queue = $1 AND substring(name FROM '^(.*)@') = ANY ($2::text[]))`

	removeSQL = `
WITH runs AS (DELETE FROM {schema}.schedule_firings WHERE job = $1 AND tenant = ANY ($2::text[]))
DELETE FROM {schema}.schedules WHERE job = $1 AND tenant = ANY ($2::text[])`
)
