package scheduleadmin

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/store/bulk"
	"github.com/daybook-go/daybook/internal/store/tenantsql"
	"github.com/daybook-go/daybook/internal/worker/jobtimer"
	"github.com/daybook-go/daybook/internal/worker/report"
)

// Schedule is the state of a job, or of one tenant of a job.
type Schedule struct {
	Job     string `json:"job"`
	Tenant  string `json:"tenant,omitempty"`
	Cron    string `json:"cron"`
	Zone    string `json:"zone"`
	Missed  string `json:"missed"`
	Overlap string `json:"overlap"`
	// Next is the first slot that has no run yet. It can lie in the past while the schedule is paused.
	Next   time.Time `json:"next"`
	Paused bool      `json:"paused"`
	// Defined reports whether a running process defines the job for the tenant.
	Defined bool `json:"defined"`
	// TenantState is empty unless the store has tenants.
	TenantState tenancy.State `json:"tenant_state,omitempty"`
	// Open counts the runs that are waiting, running or retrying.
	Open int `json:"open_runs"`
	// Last is the latest run that has succeeded or failed, or zero.
	Last Run `json:"last_run,omitzero"`

	tooLate     time.Duration
	pausedAlone bool
	started     int       // the open runs that have begun an attempt
	requested   int       // the open runs that an operator has requested
	extraSlot   time.Time // the slot that an extra run would get
}

// Run is the firing of one slot.
type Run struct {
	Tenant string    `json:"tenant,omitempty"`
	Slot   time.Time `json:"slot"`
	// State is as in schedule.Record. It is "removed" for an awaited run whose schedule has been deleted.
	State    string `json:"state"`
	Attempts int    `json:"attempts"`
	Error    string `json:"error,omitempty"`
	// RequestedAt is set if an operator has started or repeated the run.
	RequestedAt time.Time `json:"requested_at,omitzero"`
	StartedAt   time.Time `json:"started_at,omitzero"`
	EndedAt     time.Time `json:"ended_at,omitzero"`
}

const runColumns = `f.slot, coalesce(f.state, ''), coalesce(f.attempt, 0), coalesce(f.error, ''), f.requested_at, f.started_at, f.ended_at`

func (r *Run) targets() []any {
	return []any{&r.Tenant, &r.Slot, &r.State, &r.Attempts, &r.Error, &r.RequestedAt, &r.StartedAt, &r.EndedAt}
}

// Filter selects schedules. Empty names select all.
type Filter struct {
	Job, Tenant string
	// Limit is the size of a page, or 0 for no limit. After is the cursor that the previous page returned.
	Limit int
	After string
}

type cursor struct{ Job, Tenant string }

// List returns a page of schedules, ordered by job and tenant, and the cursor of the next page, if there is one. It
// returns [ErrNotFound] if a name in the filter matches nothing.
func (a Admin) List(ctx context.Context, f Filter) (list []Schedule, next string, err error) {
	if err := checkNames(f.Job, f.Tenant); err != nil {
		return nil, "", err
	}
	after, err := bulk.DecodeCursor(validate, f.After, func(c cursor) bool { return checkNames(c.Job, c.Tenant) == nil })
	if err != nil {
		return nil, "", err
	} else if after == nil {
		after = &cursor{}
	}
	err = a.read(ctx, func(s session) (err error) {
		list, err = s.schedules(ctx, f, *after)
		if err == nil && len(list) == 0 && f.After == "" && f.Job+f.Tenant != "" {
			return s.notFound(ctx, f.Job, f.Tenant)
		}
		return err
	})
	if err != nil {
		return nil, "", fmt.Errorf("read the schedules: %w", err)
	}
	if f.Limit > 0 && len(list) > f.Limit {
		list = list[:f.Limit]
		next = bulk.EncodeCursor(cursor{list[f.Limit-1].Job, list[f.Limit-1].Tenant})
	}
	return list, next, nil
}

// schedules returns one schedule more than f.Limit, if there is one.
func (s session) schedules(ctx context.Context, f Filter, after cursor) ([]Schedule, error) {
	processes, err := report.Read(ctx, s.tx, s.schema)
	if err != nil {
		return nil, err
	}
	type row struct {
		Schedule
		sighting
	}
	rows, err := bulk.Collect(s.query(ctx, schedulesSQL, f.Job, f.Tenant, after.Job, after.Tenant, f.Limit, jobtimer.OrphanAfter), func(r *row) []any {
		return append([]any{&r.Job, &r.Tenant, &r.Cron, &r.Zone, &r.Missed, &r.Overlap, &r.tooLate, &r.Next, &r.Paused, &r.pausedAlone,
			&r.TenantState, &r.Open, &r.started, &r.requested, &r.extraSlot, &r.seen, &r.orphaned, &r.only}, r.Last.targets()...)
	})
	list := make([]Schedule, len(rows))
	reported := reportedQueues(processes)
	for i, r := range rows {
		list[i] = r.Schedule
		list[i].Defined = r.isDefined(reported[jobtimer.FiringQueue(r.Job)], processes)
	}
	return list, err
}

// In schedulesSQL, an extra run gets the current second as its slot, unless a run has that slot or a later one.
var schedulesSQL = `
SELECT s.job, s.tenant, s.expression, s.zone, s.missed, s.overlap, s.too_late, coalesce(s.held_slot, s.next_slot),
       s.held_slot IS NOT NULL, s.paused_at IS NOT NULL, ` + tenantsql.StateSQL("s.tenant") + `, o.open, o.started, o.requested,
       greatest(date_trunc('second', clock_timestamp()),
                (SELECT max(x.slot) + interval '1 second' FROM {schema}.schedule_firings x WHERE x.job = s.job AND x.tenant = s.tenant)),
       ` + jobtimer.SeenSQL("{schema}.schedules") + `, ` + jobtimer.SeenSQL("{schema}.schedules") + ` < clock_timestamp() - $6::interval,
       s.tenant = '' AND NOT EXISTS (SELECT FROM {schema}.schedules x WHERE x.job = s.job AND x.tenant > ''),
       coalesce(f.tenant, ''), ` + runColumns + `
  FROM {schema}.schedules s
 CROSS JOIN LATERAL (
       SELECT count(*) AS open, count(*) FILTER (WHERE x.attempt > 0) AS started, count(x.requested_at) AS requested
         FROM {schema}.schedule_firings x WHERE x.job = s.job AND x.tenant = s.tenant AND x.ended_at IS NULL) o
  LEFT JOIN LATERAL (` + jobtimer.LastRunSQL(`
       SELECT x.tenant, x.slot, x.state, x.attempt, x.error, x.requested_at, x.started_at, x.ended_at FROM {schema}.schedule_firings x
        WHERE x.job = s.job AND x.tenant = s.tenant AND x.state IN ('done', 'failed')`) + `) f ON true
 WHERE ($1::text = '' OR s.job = $1) AND ($2::text = '' OR s.tenant = $2) AND (s.job, s.tenant) > ($3::text, $4::text)
 ORDER BY s.job, s.tenant LIMIT nullif($5::int, 0) + 1`

// sighting says when a process last recorded that it defines a schedule.
type sighting struct {
	seen     time.Time
	orphaned bool
	only     bool // the job has no tenants
}

// reportSlack is how much later than its last report a process can have refreshed its schedules.
const reportSlack = 30 * time.Second

// isDefined reports whether a running process defines the schedule. reported says whether a live process reports its
// job. A report can be missing or cut short, so a recent sighting counts too, unless a process has ended since.
func (s sighting) isDefined(reported bool, processes []report.Process) bool {
	if reported {
		return s.only || !s.orphaned // only the sighting tells whether the job still has this tenant
	}
	return !s.orphaned && !slices.ContainsFunc(processes, func(p report.Process) bool {
		return p.State != report.Alive && p.Seen.Add(reportSlack).After(s.seen)
	})
}

// reportedQueues returns the timer queues that live processes run.
func reportedQueues(processes []report.Process) map[string]bool {
	queues := map[string]bool{}
	for _, p := range processes {
		for _, w := range p.Workers {
			if p.State == report.Alive && w.Kind == report.Timers {
				queues[w.Name] = true
			}
		}
	}
	return queues
}

// Runs returns the latest runs of a job, or of one of its tenants.
func (a Admin) Runs(ctx context.Context, job, tenant string, limit int) ([]Run, error) {
	return collect(ctx, a, (*Run).targets, runsSQL, job, tenant, limit)
}

const runsSQL = `
SELECT f.tenant, ` + runColumns + ` FROM {schema}.schedule_firings f
 WHERE f.job = $1 AND ($2::text = '' OR f.tenant = $2) ORDER BY f.slot DESC, f.tenant LIMIT $3::int`

// Action is the record of what an operator did.
type Action struct {
	Job    string    `json:"job"`
	Tenant string    `json:"tenant,omitempty"`
	Action Verb      `json:"action"`
	Actor  string    `json:"actor"`
	Reason string    `json:"reason"`
	At     time.Time `json:"at"`
	// Result is the Effect of the plan.
	Result string `json:"result"`
	// Runs are the runs that the action has started. Only [Admin.Apply] sets them.
	Runs []Run `json:"runs,omitempty"`
}

// History returns the latest actions on a job, or on all jobs, newest first. With a tenant, it leaves out the actions
// on other single tenants.
func (a Admin) History(ctx context.Context, job, tenant string, limit int) ([]Action, error) {
	if err := checkNames(job, tenant); err != nil {
		return nil, err
	}
	targets := func(x *Action) []any {
		return []any{&x.Job, &x.Tenant, &x.Action, &x.Actor, &x.Reason, &x.At, &x.Result}
	}
	return collect(ctx, a, targets, historySQL, job, tenant, limit)
}

const historySQL = `
SELECT job, tenant, action, actor, reason, at, result FROM {schema}.schedule_actions
 WHERE ($1::text = '' OR job = $1) AND ($2::text = '' OR tenant IN ('', $2)) ORDER BY at DESC LIMIT $3::int`
