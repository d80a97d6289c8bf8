// Package scheduleadmin lets operators inspect, run, pause, resume and remove scheduled jobs. It is the part of package
// saga/schedule that is no public API, and writes the same tables. Its texts call a firing a run.
//
// [Admin.Plan] says what a request would do, and [Admin.Apply] does that and records it. No runner takes part in an action:
//
//   - A run is an open firing with a timer, like those that a runner creates.
//   - A pause is enforced by the trigger hold_paused_schedule, so it binds the runners of every release.
package scheduleadmin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/base/safetext"
	"github.com/daybook-go/daybook/internal/ops/browse"
	"github.com/daybook-go/daybook/internal/store/bulk"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/tenantsql"
	"github.com/daybook-go/daybook/internal/worker/jobtimer"
)

var (
	// ErrRefused means that an action is not possible in the schedule's state. The error's text says why.
	ErrRefused = errors.New("refused")
	// ErrNotFound means that the store has no such job, or that the job has no such tenant.
	ErrNotFound = errors.New("not found")
)

const (
	validate = bulk.Validator("schedule")
	// lockTimeout is short, because all ticks wait behind an action that waits for the table.
	lockTimeout = 3 * time.Second
	// maxTextBytes limits the actor and the reason.
	maxTextBytes = 2000
)

// Admin operates on the schedules of one store. It is safe for concurrent use if DB is.
type Admin struct {
	DB     bulk.DB
	Schema string
}

// Verb names an action.
type Verb string

// The actions.
const (
	Start  Verb = "run"
	Pause  Verb = "pause"
	Resume Verb = "resume"
	Remove Verb = "remove"
)

// Request is what an operator asks for.
type Request struct {
	Verb Verb
	// Tenant is empty for the whole job.
	Job, Tenant string
	// Slot names the failed run to repeat. Extra asks for an extra run, even if the last run has failed.
	Slot  time.Time
	Extra bool
}

// Plan describes what a request would do.
type Plan struct {
	Request
	// Effect is one or more sentences. They name no tenant, because the audit record outlives a tenant's deletion.
	Effect string
	// Risk, if set, is a sentence that the operator has to confirm.
	Risk string
	// Runs are the runs that start.
	Runs []Run
	// State changes if the effect of the request does, and with each action on the job.
	State string

	write func(context.Context) error
}

// Plan returns what a request would do, and changes nothing. It returns [ErrRefused] or [ErrNotFound] if the request
// cannot be applied.
func (a Admin) Plan(ctx context.Context, r Request) (p Plan, err error) {
	err = a.read(ctx, func(s session) (err error) {
		p, err = s.plan(ctx, r)
		return err
	})
	return p, r.wrap(err)
}

// Apply carries out a plan and records it, in one transaction. It returns [ErrRefused] if the plan is out of date.
func (a Admin) Apply(ctx context.Context, p Plan, actor, reason string) (Action, error) {
	action := Action{Job: p.Job, Tenant: p.Tenant, Action: p.Verb, Actor: actor, Reason: reason}
	if err := cmp.Or(
		validate.Required("actor", actor, maxTextBytes, "name who acts"),
		validate.Required("reason", reason, maxTextBytes, "say why, in a few words"),
	); err != nil {
		return Action{}, err
	}
	err := bulk.Tx{LockTimeout: lockTimeout}.Run(ctx, a.DB, func(tx pgx.Tx) error {
		s := session{tx, a.Schema}
		// The lock keeps out decisions, new schedules and other actions. Running jobs do not need it.
		if err := s.exec(ctx, `LOCK TABLE {schema}.schedules IN EXCLUSIVE MODE`); err != nil {
			return err
		}
		current, err := s.plan(ctx, p.Request)
		if err != nil {
			return err
		}
		if current.State != p.State {
			return refuse("the job's state has just changed: look at it, and try again")
		}
		if err := current.write(ctx); err != nil {
			return err
		}
		if err := tenantsql.CheckFrozen(ctx, tx, a.Schema, p.Tenant); err != nil {
			return err
		}
		action.Result = current.Effect
		action.Runs = current.Runs
		return s.row(ctx, recordSQL, p.Job, p.Tenant, string(p.Verb), actor, reason, action.Result).Scan(bulk.Into(&action.At)...)
	})
	return action, p.wrap(err)
}

const recordSQL = `
INSERT INTO {schema}.schedule_actions (job, tenant, action, actor, reason, result) VALUES ($1, $2, $3, $4, $5, $6) RETURNING at`

func (s session) plan(ctx context.Context, r Request) (Plan, error) {
	j, err := s.readJob(ctx, r.Job, r.Tenant)
	if err != nil {
		return Plan{}, err
	}
	p := Plan{Request: r}
	switch r.Verb {
	case Start:
		err = s.planRun(ctx, j, &p)
	case Pause:
		err = s.planPause(j, &p)
	case Resume:
		err = s.planResume(j, &p)
	case Remove:
		err = s.planRemove(j, &p)
	}
	p.State = fmt.Sprint(j.actions, " ", p.State, " ", p.Risk)
	return p, err
}

// job is the stored state of a job, with the schedules that a request selects.
type job struct {
	schedules []Schedule
	paused    bool // as a whole
	actions   int
}

func (s session) readJob(ctx context.Context, name, tenant string) (j job, err error) {
	if err := checkNames(name, tenant); err != nil {
		return j, err
	}
	if err := s.row(ctx, jobSQL, name).Scan(&j.paused, &j.actions); err != nil {
		return j, err
	}
	if j.schedules, err = s.schedules(ctx, Filter{Job: name, Tenant: tenant}, cursor{}); err != nil {
		return j, err
	}
	if len(j.schedules) == 0 && (tenant != "" || !j.paused) { // a paused job can have lost its last tenant
		return j, s.notFound(ctx, name, tenant)
	}
	return j, nil
}

const jobSQL = `
SELECT EXISTS (SELECT FROM {schema}.paused_jobs WHERE job = $1), (SELECT count(*) FROM {schema}.schedule_actions WHERE job = $1)`

func checkNames(job, tenant string) error {
	const remedy = "give a name that `daybook schedule list` shows"
	return cmp.Or(validate.Text("job", job, 0, remedy), validate.Text("tenant", tenant, 0, remedy))
}

// notFound returns the error for a selection without schedules, with the nearest names.
func (s session) notFound(ctx context.Context, job, tenant string) error {
	var jobs, tenants []string
	if err := s.row(ctx, namesSQL, job).Scan(&jobs, &tenants); err != nil {
		return err
	}
	switch {
	case job != "" && len(tenants) == 0:
		return fmt.Errorf("%w: no job %.200q; %s", ErrNotFound, job, browse.Nearest("jobs", job, jobs))
	case len(tenants) == 1 && tenants[0] == "":
		return fmt.Errorf("%w: the job has no tenants: leave out the tenant %.200q", ErrNotFound, tenant)
	}
	return fmt.Errorf("%w: no schedule of tenant %.200q; %s", ErrNotFound, tenant, browse.Nearest("tenants", tenant, tenants))
}

const namesSQL = `
SELECT ARRAY(SELECT job FROM {schema}.schedules UNION SELECT job FROM {schema}.paused_jobs),
       ARRAY(SELECT DISTINCT tenant FROM {schema}.schedules WHERE job = $1 OR $1 = '' AND tenant <> '' LIMIT 100000)`

func refuse(format string, args ...any) error {
	return fmt.Errorf("%w: %s", ErrRefused, fmt.Sprintf(format, args...))
}

func (r Request) wrap(err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("%s job %s: %w", r.Verb, safetext.Shorten(jobtimer.Title(r.Job, r.Tenant), 200), err)
}

// Command returns the command line of an action, in backquotes.
func Command(verb Verb, job, tenant string) string {
	if tenant == "" {
		return "`" + safetext.Command("daybook schedule "+string(verb)+" %s --reason WHY", job) + "`"
	}
	return "`" + safetext.Command("daybook schedule "+string(verb)+" %s --tenant %s --reason WHY", job, tenant) + "`"
}

// session is a transaction on a store.
type session struct {
	tx     pgx.Tx
	schema string
}

func (a Admin) read(ctx context.Context, f func(session) error) error {
	if err := pgsql.CheckSchema(a.Schema); err != nil {
		return err
	}
	return bulk.Tx{ReadOnly: true, LockTimeout: lockTimeout}.Run(ctx, a.DB, func(tx pgx.Tx) error { return f(session{tx, a.Schema}) })
}

// collect reads the rows of one query in a transaction of its own.
func collect[T any](ctx context.Context, a Admin, targets func(*T) []any, sql string, args ...any) (list []T, err error) {
	err = a.read(ctx, func(s session) (err error) {
		list, err = bulk.Collect(s.query(ctx, sql, args...), targets)
		return err
	})
	return list, err
}

func (s session) exec(ctx context.Context, sql string, args ...any) error {
	_, err := s.tx.Exec(ctx, pgsql.Expand(sql, s.schema), args...)
	return err
}

func (s session) row(ctx context.Context, sql string, args ...any) pgx.Row {
	return s.tx.QueryRow(ctx, pgsql.Expand(sql, s.schema), args...)
}

// query leaves its error to the returned rows.
func (s session) query(ctx context.Context, sql string, args ...any) pgx.Rows {
	rows, _ := s.tx.Query(ctx, pgsql.Expand(sql, s.schema), args...)
	return rows
}

func count(n int, noun string) string {
	if n == 1 {
		return "1 " + noun
	}
	return fmt.Sprintf("%d %ss", n, noun)
}
