package scheduleadmin

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/daybook-go/daybook/internal/store/bulk"
	"github.com/daybook-go/daybook/internal/worker/jobtimer"
	"github.com/daybook-go/daybook/internal/worker/timers"
)

func (s session) planPause(j job, p *Plan) error {
	if p.Tenant == "" && j.paused || p.Tenant != "" && j.schedules[0].pausedAlone {
		return refuse("it is paused already: resume it with %s", Command(Resume, p.Job, p.Tenant))
	}
	p.Effect = "No further run starts until the job is resumed."
	if p.Tenant == "" && j.schedules[len(j.schedules)-1].Tenant != "" {
		p.Effect = "No further run starts until the job is resumed, for any tenant, including those that are added later."
	}
	var started int
	for _, c := range j.schedules {
		started += c.started
	}
	if started > 0 {
		p.Effect += fmt.Sprintf(" What has started continues, with its retries: %s.", count(started, "run"))
	}
	p.write = func(ctx context.Context) error {
		if p.Tenant == "" {
			if err := s.exec(ctx, `INSERT INTO {schema}.paused_jobs (job) VALUES ($1)`, p.Job); err != nil {
				return err
			}
		}
		if err := s.exec(ctx, dropExtraSQL, p.Job, p.Tenant); err != nil {
			return err
		}
		return s.exec(ctx, pauseSQL, p.Job, p.Tenant)
	}
	return nil
}

// A pause withdraws the runs that still wait for their first attempt. Their timers stay: a runner finishes a timer that
// has no open firing, and deleting it here could deadlock with a runner that is beginning the attempt.
const (
	unstartedSQL = `job = $1 AND ($2::text = '' OR tenant = $2) AND ended_at IS NULL AND attempt = 0`

	dropExtraSQL = `
UPDATE {schema}.schedule_firings SET state = 'missed', error = 'the job was paused before the run started', ended_at = clock_timestamp()
 WHERE ` + unstartedSQL + ` AND requested_at IS NOT NULL`

	// pauseSQL makes the withdrawn slots undecided again, so that the job's Missed applies to them when it resumes.
	pauseSQL = `
WITH withdrawn AS (DELETE FROM {schema}.schedule_firings WHERE ` + unstartedSQL + ` RETURNING tenant, slot),
earliest AS (SELECT tenant, min(slot) AS slot FROM withdrawn GROUP BY tenant)
UPDATE {schema}.schedules s
   SET paused_at = CASE WHEN $2 = '' THEN s.paused_at ELSE clock_timestamp() END,
       next_slot = least(coalesce(s.held_slot, s.next_slot), e.slot),
       last_slot = CASE WHEN e.slot IS NULL THEN s.last_slot
                   ELSE (SELECT max(f.slot) FROM {schema}.schedule_firings f WHERE f.job = s.job AND f.tenant = s.tenant AND f.slot < e.slot) END
  FROM {schema}.schedules x LEFT JOIN earliest e ON e.tenant = x.tenant
 WHERE x.job = $1 AND ($2 = '' OR x.tenant = $2) AND s.job = x.job AND s.tenant = x.tenant`
)

// planResume ends one pause: that of the whole job, or that of a tenant.
func (s session) planResume(j job, p *Plan) error {
	alone := slices.DeleteFunc(slices.Clone(j.schedules), func(c Schedule) bool { return !c.pausedAlone })
	switch {
	case p.Tenant == "" && !j.paused && len(alone) > 0:
		return refuse("it is paused only for %s: resume each, as in %s", count(len(alone), "tenant"), Command(Resume, p.Job, alone[0].Tenant))
	case p.Tenant != "" && j.paused && len(alone) == 0:
		return refuse("the whole job is paused: resume it with %s", Command(Resume, p.Job, ""))
	case !j.paused && len(alone) == 0:
		return refuse("it is not paused")
	}
	p.Effect = "The pause ends."
	switch {
	case p.Tenant != "" && j.paused:
		p.Effect = "The tenant's own pause ends, but the whole job is still paused."
	case len(j.schedules) > 0:
		p.Effect += " " + j.schedules[0].missedPolicy()
	}
	if p.Tenant == "" && len(alone) > 0 {
		p.Effect += fmt.Sprintf(" The separate pause of %s stays in force.", count(len(alone), "tenant"))
	}
	p.write = func(ctx context.Context) error { return s.resume(ctx, p.Job, p.Tenant) }
	return nil
}

// missedPolicy says what becomes of the slots that have passed during a pause.
func (c Schedule) missedPolicy() string {
	text := "Of the slots that have passed, the latest runs now"
	if c.Missed == "all" {
		text = "Each slot that has passed runs now, in order"
	}
	switch {
	case c.tooLate > 0:
		return fmt.Sprintf("%s, unless it is more than %v old.", text, c.tooLate)
	case c.Missed == "skip":
		return text + ", unless it is more than a minute old."
	}
	return text + "."
}

func (s session) resume(ctx context.Context, job, tenant string) error {
	if tenant == "" {
		if err := s.exec(ctx, unpauseJobSQL, job); err != nil {
			return err
		}
	}
	changed, err := bulk.Collect(s.query(ctx, resumeSQL, job, tenant), func(c *Schedule) []any { return []any{&c.Tenant, &c.Next} })
	if err != nil {
		return err
	}
	ticks := make([]timers.Setting, len(changed))
	for i, c := range changed {
		ticks[i] = jobtimer.Tick(job, c.Tenant, c.Next)
	}
	return s.setTimers(ctx, ticks)
}

const (
	unpauseJobSQL = `DELETE FROM {schema}.paused_jobs WHERE job = $1`

	// resumeSQL leaves it to the trigger to restore next_slot, unless another pause holds the schedule.
	resumeSQL = `
UPDATE {schema}.schedules SET paused_at = CASE WHEN $2::text = '' THEN paused_at END
 WHERE job = $1 AND ($2 = '' OR tenant = $2) RETURNING tenant, next_slot`
)

// Paused describes a pause that is in force.
type Paused struct {
	Job string `json:"job"`
	// Tenant is empty if the whole job is paused.
	Tenant string    `json:"tenant,omitempty"`
	Since  time.Time `json:"since"`
	// Actor and Reason are empty if the tenant was paused on another shard.
	Actor  string `json:"actor,omitempty"`
	Reason string `json:"reason,omitempty"`
}

// Pauses returns the pauses of a job, or of all jobs: first those of whole jobs, and then the oldest. With a tenant, it
// leaves out the pauses of other single tenants.
func (a Admin) Pauses(ctx context.Context, job, tenant string, limit int) ([]Paused, error) {
	targets := func(p *Paused) []any { return []any{&p.Job, &p.Tenant, &p.Since, &p.Actor, &p.Reason} }
	return collect(ctx, a, targets, pausesSQL, job, tenant, limit)
}

const pausesSQL = `
SELECT p.job, p.tenant, p.paused_at, coalesce(a.actor, ''), coalesce(a.reason, '')
  FROM (SELECT job, '' AS tenant, paused_at FROM {schema}.paused_jobs
        UNION ALL SELECT job, tenant, paused_at FROM {schema}.schedules WHERE paused_at IS NOT NULL) p
  LEFT JOIN LATERAL (
       SELECT x.actor, x.reason FROM {schema}.schedule_actions x
        WHERE x.job = p.job AND x.tenant = p.tenant AND x.action = 'pause' AND x.at >= p.paused_at ORDER BY x.at LIMIT 1) a ON true
 WHERE ($1::text = '' OR p.job = $1) AND ($2::text = '' OR p.tenant IN ('', $2))
 ORDER BY p.tenant <> '', p.paused_at, p.job, p.tenant LIMIT $3::int`
