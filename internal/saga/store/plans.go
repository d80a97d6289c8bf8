package store

import (
	"context"
	"encoding/json"
	"errors"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/registry"
	"github.com/daybook-go/daybook/internal/worker/retry"
)

// NewPlan describes a plan to store. Keys and Runs are parallel slices that name its instances, in order of execution.
type NewPlan struct {
	ID                       uuid.UUID
	Saga, Action, Step       string
	Actor, Reason, Selection string
	Arguments                PlanArguments
	Rate                     float64
	Keys                     []string
	Runs                     []int
}

// CreatePlan stores a running plan.
func CreatePlan(ctx context.Context, tx pgx.Tx, schema string, p NewPlan) error {
	arguments, err := json.Marshal(p.Arguments)
	if err != nil {
		return err
	}
	_, err = tx.Exec(ctx, pgsql.Expand(`
WITH items AS (
  INSERT INTO {schema}.saga_plan_items (plan, key, run, item) SELECT $1::uuid, * FROM unnest($2::text[], $3::int[]) WITH ORDINALITY)
INSERT INTO {schema}.saga_plans (plan, items, saga, action, step, arguments, actor, reason, selection, rate)
VALUES ($1, $4, $5, $6, $7, $8, $9, $10, $11, $12)`, schema),
		p.ID, p.Keys, p.Runs, len(p.Keys), p.Saga, p.Action, p.Step, arguments, p.Actor, p.Reason, p.Selection, p.Rate)
	return err
}

// CancelPlan cancels a plan and reports whether it was running.
func CancelPlan(ctx context.Context, tx pgx.Tx, schema string, id uuid.UUID, actor, reason string) (bool, error) {
	tag, err := tx.Exec(ctx, pgsql.Expand(`
UPDATE {schema}.saga_plans SET state = 'cancelled', ended_at = clock_timestamp(), ended_by = $2, ended_why = $3
 WHERE plan = $1 AND state = 'running'`, schema), id, actor, reason)
	return tag.RowsAffected() > 0, err
}

// Withdraw lowers a saga's newest version, and reports whether the stored version was higher. It fences the consumer of
// the saga's events, so that its owner checks the version again.
func Withdraw(ctx context.Context, tx pgx.Tx, schema, saga string, newest int, actor, reason string) (bool, error) {
	tag, err := tx.Exec(ctx, pgsql.Expand(`
UPDATE {schema}.saga_names SET newest = $2, newest_since = clock_timestamp(), newest_by = $3, newest_why = $4
 WHERE saga = $1 AND newest > $2`, schema), saga, newest, actor, reason)
	if err != nil || tag.RowsAffected() == 0 {
		return false, err
	}
	return true, registry.Fence(ctx, tx, registry.Ref{Store: schema, Name: EventsConsumer(saga), Version: ConsumerVersion})
}

// PlanItem is an operator's action on one instance.
type PlanItem struct {
	Plan      string // empty if no plan is due
	Action    flow.Action
	Arguments []byte // [PlanArguments] as JSON
	Number    *int   // nil if the plan has no open item
	ID
}

// LockPlan locks the oldest due plan that no other process has locked, and reads it into i.
func (s Store) LockPlan(b *pgx.Batch, i *PlanItem) {
	b.Queue(OrderedPlans)
	b.Queue(s.sql(duePlanSQL), s.Saga).QueryRow(func(row pgx.Row) error {
		return ignoreNoRows(row.Scan(&i.Plan, &i.Action.Name, &i.Action.Step, &i.Action.Actor, &i.Action.Reason, &i.Arguments))
	})
}

// NextItem reads the first open item of the locked plan into i.
func (s Store) NextItem(ctx context.Context, tx pgx.Tx, i *PlanItem) error {
	const sql = `SELECT item, key, run FROM {schema}.saga_plan_items WHERE plan = $1::text::uuid AND state = 'open' ORDER BY item LIMIT 1`
	return s.wrap("read plan "+i.Plan, ignoreNoRows(tx.QueryRow(ctx, s.sql(sql), i.Plan).Scan(&i.Number, &i.Key, &i.Run)))
}

func ignoreNoRows(err error) error {
	if errors.Is(err, pgx.ErrNoRows) {
		return nil
	}
	return err
}

// FinishItem records the result of an item and schedules the next. The plan ends when no item is open.
func (s Store) FinishItem(b *pgx.Batch, i PlanItem, refusal error) {
	var state, result string
	if refusal != nil {
		state, result = "refused", retry.StorableText(refusal.Error())
	} else if i.Number != nil {
		state = "done"
	}
	b.Queue(s.sql(finishItemSQL), i.Plan, i.Number, state, result, s.Now())
}

// duePlanSQL ignores a test's clock. An operator's plan is dated by the database, and its rate limits real load.
const duePlanSQL = `
SELECT p.plan::text, p.action, p.step, p.actor, p.reason, p.arguments FROM {schema}.saga_plans p
 WHERE p.saga = $1 AND p.state = 'running' AND p.next_at <= clock_timestamp()
 ORDER BY p.created_at LIMIT 1 FOR UPDATE SKIP LOCKED`

const finishItemSQL = `
WITH acted AS (
  UPDATE {schema}.saga_plan_items SET state = $3, result = $4, done_at = coalesce($5::timestamptz, clock_timestamp())
   WHERE plan = $1::text::uuid AND item = $2::int
  RETURNING 1),
left_over AS (
  SELECT EXISTS (SELECT FROM {schema}.saga_plan_items x WHERE x.plan = $1::text::uuid AND x.state = 'open' AND x.item IS DISTINCT FROM $2::int) AS any)
UPDATE {schema}.saga_plans p
   SET done = p.done + CASE $3 WHEN 'done' THEN 1 ELSE 0 END, refused = p.refused + CASE $3 WHEN 'refused' THEN 1 ELSE 0 END,
       next_at = CASE WHEN p.rate > 0 THEN greatest(p.next_at, clock_timestamp() - interval '1 second') + make_interval(secs => 1 / p.rate)
                      ELSE p.next_at END,
       state = CASE WHEN l.any THEN p.state ELSE 'done' END,
       ended_at = CASE WHEN l.any THEN p.ended_at ELSE coalesce($5::timestamptz, clock_timestamp()) END
  FROM left_over l LEFT JOIN acted ON true
 WHERE p.plan = $1::text::uuid`
