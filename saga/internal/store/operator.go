package store

import (
	"context"
	"encoding/json"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/pg/pgsql"
	"github.com/daybook-go/daybook/internal/worker/registry"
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
