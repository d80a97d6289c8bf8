package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/saga/store"
	"github.com/daybook-go/daybook/internal/store/bulk"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

// Plan describes an operator's action on a fixed selection of instances, and its progress.
type Plan struct {
	ID     uuid.UUID `json:"id"`
	Saga   string    `json:"saga"`
	Action string    `json:"action"` // "retry", "answer", "cancel", "mark", "skip", "pause", "resume"
	Step   string    `json:"step,omitempty"`
	Actor  string    `json:"actor"`
	Reason string    `json:"reason"`
	// NoEffect reports an answer which says that the step had no effect.
	NoEffect bool `json:"no_effect,omitempty"`
	// Selection is the text of the [Selection].
	Selection string `json:"selection"`
	State     string `json:"state"` // "running", "done", "cancelled"
	// Items counts all instances of the plan. Done counts those that applied the action, and Refused those that did
	// not. The rest are pending, or stay unchanged if the plan was cancelled.
	Items     int       `json:"items"`
	Done      int       `json:"done"`
	Refused   int       `json:"refused"`
	Rate      float64   `json:"rate,omitempty"`
	CreatedAt time.Time `json:"created_at"`
	EndedAt   time.Time `json:"ended_at,omitzero"`
	// EndedBy and EndedWhy say who cancelled the plan and why.
	EndedBy  string `json:"ended_by,omitempty"`
	EndedWhy string `json:"ended_why,omitempty"`
	// Waits says why a running plan cannot progress, such as "no process runs the manager of checkout".
	Waits string `json:"waits,omitempty"`
	// Refusals are the first instances that refused, at most ten. Only [ReadPlan] fills them in.
	Refusals []PlanItem `json:"refusals,omitempty"`
}

// PlanItem identifies an instance that refused a plan's action.
type PlanItem struct {
	Key    string `json:"key"`
	Run    int    `json:"run"`
	Result string `json:"result"` // the reason for the refusal
}

// StepText formats the step of a plan or an action, and whether it is declared to have had no effect.
func (internals) StepText(step string, noEffect bool) string {
	if noEffect {
		return step + " (it had no effect)"
	}
	return step
}

// noEffectSQL reads the first field of the [store.PlanArguments] of a plan p, without parsing their payload.
const noEffectSQL = `position('{"refused":true'::bytea IN p.arguments) = 1`

// Left returns the number of unprocessed instances.
func (p Plan) Left() int { return max(p.Items-p.Done-p.Refused, 0) }

// Running reports whether the plan has not ended.
func (p Plan) Running() bool { return p.State == "running" }

// ReadPlan returns a plan, or [ErrNoPlan]. It accepts [InSchema].
func ReadPlan(ctx context.Context, db DB, id uuid.UUID, options ...ExplainOption) (Plan, error) {
	o := applyOptions(options)
	return read(ctx, db, &o, "plan", func(tx pgx.Tx) (Plan, error) { return o.readPlan(ctx, tx, id) })
}

func (o settings) readPlan(ctx context.Context, tx pgx.Tx, id uuid.UUID) (Plan, error) {
	p, err := scanPlan(tx.QueryRow(ctx, o.sql(planSelectSQL+` WHERE p.plan = $2 AND `+ownPlanSQL), o.tenant, id))
	if errors.Is(err, pgx.ErrNoRows) {
		return p, fmt.Errorf("%w: %s", ErrNoPlan, id)
	} else if err != nil || p.Refused == 0 {
		return p, err
	}
	rows, _ := tx.Query(ctx, o.sql(refusalsSQL), id)
	p.Refusals, err = pgx.CollectRows(rows, pgx.RowToStructByPos[PlanItem])
	for n := range p.Refusals {
		p.Refusals[n].Key = o.short(p.Refusals[n].Key)
	}
	return p, err
}

// Plans returns the latest 100 plans of a saga, newest first. If saga is empty, it covers all sagas. If onlyRunning is
// true, it omits plans that have ended. It accepts [InSchema].
func Plans(ctx context.Context, db DB, saga string, onlyRunning bool, options ...ExplainOption) ([]Plan, error) {
	if err := check.Text("saga", saga, 0, "pass a saga name, or an empty string for all sagas"); err != nil {
		return nil, err
	}
	o := applyOptions(options)
	return read(ctx, db, &o, "plans", func(tx pgx.Tx) ([]Plan, error) {
		rows, _ := tx.Query(ctx, o.sql(planSelectSQL+`
 WHERE `+ownPlanSQL+` AND ($2 = '' OR p.saga = $2) AND (NOT $3 OR p.state = 'running') ORDER BY p.created_at DESC, p.plan LIMIT 100`), o.tenant, saga, onlyRunning)
		return pgx.CollectRows(rows, func(row pgx.CollectableRow) (Plan, error) { return scanPlan(row) })
	})
}

var planSelectSQL = `
SELECT p.plan, p.saga, p.action, p.step, p.actor, p.reason, p.selection, p.state, p.items, p.done, p.refused, p.rate, p.created_at, p.ended_at,
       p.ended_by, p.ended_why, ` + noEffectSQL + `,
       (SELECT g.leased > 0 FROM (` + registry.SummarySQL(registry.SagaConsumerSQL("p.saga"), "1") + `) g)
       OR (SELECT g.leased > 0 FROM (` + registry.SummarySQL(registry.SagaRepliesSQL("p.saga"), "1") + `) g)
  FROM {schema}.saga_plans p`

const refusalsSQL = `
SELECT i.key, i.run, i.result FROM {schema}.saga_plan_items i WHERE i.plan = $1 AND i.state = 'refused' ORDER BY i.item LIMIT 10`

func scanPlan(row pgx.Row) (p Plan, err error) {
	var live bool
	err = row.Scan(bulk.Into(&p.ID, &p.Saga, &p.Action, &p.Step, &p.Actor, &p.Reason, &p.Selection, &p.State, &p.Items, &p.Done, &p.Refused, &p.Rate,
		&p.CreatedAt, &p.EndedAt, &p.EndedBy, &p.EndedWhy, &p.NoEffect, &live)...)
	if p.Running() && !live {
		p.Waits = "no process runs the manager of " + p.Saga
	}
	return p, err
}

// CancelPlan ends a running plan and leaves its unprocessed instances unchanged. It refuses a plan that has ended. Actor and
// Reason are stored with the plan.
func (o Operator) CancelPlan(ctx context.Context, id uuid.UUID) (Plan, error) {
	if err := o.validate(); err != nil {
		return Plan{}, err
	}
	var p Plan
	err := o.write(ctx, "cancel plan", func(tx pgx.Tx) error {
		e := o.settings()
		if err := e.enter(ctx, tx); err != nil {
			return err
		}
		cancelled, err := store.CancelPlan(ctx, tx, o.Schema, id, o.Actor, o.Reason)
		if err != nil {
			return err
		}
		if p, err = e.readPlan(ctx, tx, id); err == nil && !cancelled {
			return &OperatorError{Action: "cancel plan", Plan: id, Reason: "it is " + p.State + " already"}
		}
		return err
	})
	return p, err
}

// WaitPlan polls a plan once a second until it has ended. If report is not nil, it is called with each change. If ctx
// ends first, WaitPlan returns the plan's last state and the context's error, and the plan keeps running.
func WaitPlan(ctx context.Context, db DB, id uuid.UUID, report func(Plan), options ...ExplainOption) (Plan, error) {
	return waitPlan(ctx, db, id, time.Second, report, options)
}

func waitPlan(ctx context.Context, db DB, id uuid.UUID, every time.Duration, report func(Plan), options []ExplainOption) (Plan, error) {
	w := bulk.Watch[Plan]{
		Every: every, Report: report,
		Read:     func(ctx context.Context) (Plan, error) { return ReadPlan(ctx, db, id, options...) },
		Ended:    func(p Plan) bool { return !p.Running() },
		Progress: func(p Plan) string { return fmt.Sprint(p.State, p.Done, p.Refused, p.Waits) },
	}
	p, err := w.Read(ctx)
	if err != nil {
		return Plan{}, cmp.Or(ctx.Err(), err)
	}
	return w.Wait(ctx, p)
}
