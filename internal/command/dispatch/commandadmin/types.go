package commandadmin

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/command/dispatch/queue"
	"github.com/daybook-go/daybook/internal/store/bulk"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// Type summarizes the failed and unfinished commands of one type.
type Type struct {
	Type string `json:"type"`
	// Waiting counts the unfinished commands that do not run. OldestAt is when the oldest of them was enqueued.
	Waiting  int       `json:"waiting"`
	OldestAt time.Time `json:"oldest_at,omitzero"`
	Running  int       `json:"running"`
	Failed   int       `json:"failed"`
	PausedAt time.Time `json:"paused_at,omitzero"`
	// Concurrency and PerSecond are the bounds of the type's limit, or 0.
	Concurrency int     `json:"concurrency,omitempty"`
	PerSecond   float64 `json:"per_second,omitempty"`
	// Waits divides the waiting commands by cause, the most frequent first.
	Waits []Wait `json:"waits"`
}

// Wait describes the commands of a type that wait for one cause.
type Wait struct {
	For      Cause     `json:"waits_for"`
	Commands int       `json:"commands"`
	OldestAt time.Time `json:"oldest_at"`
	// For a cause that applies by tenant, Tenants has the first names, and MoreTenants counts the others.
	Tenants     []string `json:"tenants,omitempty"`
	MoreTenants int      `json:"more_tenants,omitempty"`
}

const maxNamedTenants = 20

// Limit describes the type's limit, or is empty.
func (t Type) Limit() string {
	switch {
	case t.Concurrency > 0 && t.PerSecond > 0:
		return fmt.Sprintf("%d at a time, %g per second", t.Concurrency, t.PerSecond)
	case t.Concurrency > 0:
		return fmt.Sprintf("%d at a time", t.Concurrency)
	case t.PerSecond > 0:
		return fmt.Sprintf("%g per second", t.PerSecond)
	}
	return ""
}

// Types summarizes the types that are paused, or have failed or unfinished commands, by name. If tenant is set, it counts
// only the commands of that tenant. The counts are exact, so it reads every unfinished command.
func (a Admin) Types(ctx context.Context, tenant string) ([]Type, error) {
	const v = bulk.Validator("summarize the command types")
	if err := (Query{Tenant: tenant}).validate(v); err != nil {
		return nil, err
	}
	type group struct {
		Type
		wait Wait
	}
	var groups []group
	err := a.readAll(ctx, func(a Admin) (err error) {
		groups, err = bulk.Collect(a.query(ctx, typesSQL, tenant, maxNamedTenants), func(g *group) []any {
			w := &g.wait
			return []any{&g.Type.Type, &g.PausedAt, &g.Concurrency, &g.PerSecond, &w.For, &w.Commands, &w.OldestAt, &w.Tenants, &w.MoreTenants}
		})
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("%s: %w", v, err)
	}
	types := []Type{}
	for _, g := range groups {
		if len(types) == 0 || types[len(types)-1].Type != g.Type.Type {
			g.Waits = []Wait{}
			types = append(types, g.Type)
		}
		types[len(types)-1].add(g.wait)
	}
	return types, nil
}

func (t *Type) add(w Wait) {
	switch w.For {
	case "":
		t.Running += w.Commands
	case Failed:
		t.Failed += w.Commands
	default:
		t.Waiting += w.Commands
		t.Waits = append(t.Waits, w)
		if t.OldestAt.IsZero() || w.OldestAt.Before(t.OldestAt) {
			t.OldestAt = w.OldestAt
		}
	}
}

// readAll calls f in a snapshot, with the planner's settings for statements that aggregate whole tables. Their estimates
// may date from when the tables were empty.
func (a Admin) readAll(ctx context.Context, f func(Admin) error) error {
	return bulk.Tx{ReadOnly: true, Long: true}.Run(ctx, a.DB.(bulk.DB), func(tx pgx.Tx) error {
		if _, err := tx.Exec(ctx, `SELECT set_config('enable_nestloop', 'off', true), set_config('enable_sort', 'off', true), `+pgsql.SeqScansSQL); err != nil {
			return err
		}
		return f(Admin{DB: tx, Schema: a.Schema})
	})
}

// isUnreadSQL is true if the outbox row e is an unfinished command that no dispatcher has stored. It looks up no operation
// for each command, because few can have finished since the first was enqueued.
var isUnreadSQL = `e.topic = 'commands' AND e.data IS NOT NULL AND e.first_position > ` + checkpointSQL + `
     AND NOT EXISTS (SELECT FROM {schema}.queued_commands q WHERE q.position = e.first_position AND q.position > ` + checkpointSQL + `)
     AND NOT EXISTS (SELECT FROM {schema}.operations o WHERE o.id = e.id AND o.finished_at >= (
           SELECT f.recorded_at FROM {schema}.outbox f WHERE f.topic = 'commands' AND f.first_position > ` + checkpointSQL + ` ORDER BY f.first_position LIMIT 1))
     AND (position('daybook-command-saga'::bytea IN e.headers) = 0 OR (SELECT s.state <> 'sent' FROM {schema}.saga_commands s WHERE s.command = e.id) IS NOT TRUE)`

// ByTenantSQL counts the unfinished and the failed commands of each tenant. A tenant can have several rows.
var ByTenantSQL = `
SELECT q.tenant, count(*) AS unfinished, 0::bigint AS failed FROM {schema}.queued_commands q GROUP BY 1
UNION ALL SELECT e.tenant, count(*), 0 FROM {schema}.outbox e WHERE ` + isUnreadSQL + ` GROUP BY 1
UNION ALL SELECT f.tenant, 0, count(*) FROM {schema}.failed_commands f GROUP BY 1`

// typesSQL first reduces the queue to groups of rows that have the same cause. The empty cause counts the running commands.
var typesSQL = `
WITH stored AS MATERIALIZED (
  SELECT q.type, q.owner, q.line, q.behind, q.cancelled, CASE WHEN q.claimed_until > now() THEN now() + interval '1 day' END AS claimed_until,
         CASE WHEN q.due_at <= now() THEN now() WHEN q.due_at > now() THEN 'infinity' END AS due_at,
         CASE WHEN q.handover_until IS NOT NULL THEN now() END AS handover_until,
         CASE WHEN ` + queue.AsideForSQL + ` IS NOT NULL THEN 1 END AS aside_for, count(*) AS n, min(q.recorded_at) AS oldest
    FROM {schema}.queued_commands q WHERE $1 IN ('', q.tenant) GROUP BY 1, 2, 3, 4, 5, 6, 7, 8, 9),
unread AS (
  SELECT e.type, count(*) AS n, min(e.recorded_at) AS oldest FROM {schema}.outbox e
   WHERE $1 IN ('', e.tenant) AND ` + isUnreadSQL + `
   GROUP BY 1),
parts (type, cause, owner, n, oldest) AS MATERIALIZED (
  SELECT q.type, ` + storedCauseSQL + `, q.owner, q.n, q.oldest FROM stored q` + queue.StateJoinsSQL + `
  UNION ALL SELECT m.type, ` + unreadCauseSQL + `, '', m.n, m.oldest FROM unread m
  UNION ALL SELECT f.type, 'failed', '', count(*), NULL FROM {schema}.failed_commands f WHERE $1 IN ('', f.tenant) GROUP BY 1
  UNION ALL SELECT t.type, '', '', 0, NULL FROM {schema}.command_types t WHERE t.paused_at IS NOT NULL)
SELECT g.type, t.paused_at, coalesce(t.concurrency, 0), coalesce(t.per_second, 0), g.cause, g.n, g.oldest,
       g.tenants[:$2::int], greatest(cardinality(g.tenants) - $2::int, 0)
  FROM (SELECT p.type, p.cause, sum(p.n)::bigint AS n, min(p.oldest) AS oldest,
               array_agg(DISTINCT p.owner) FILTER (WHERE p.owner <> '' AND p.cause IN ('breaker', 'budget', 'receiver', 'tenant')) AS tenants
          FROM parts p GROUP BY 1, 2) g
  LEFT JOIN {schema}.command_types t ON t.type = g.type
 ORDER BY g.type, g.n DESC, g.cause`

// Pause keeps the queued commands of a type from starting, for all tenants. They keep their order and use no attempt.
// Running attempts continue. The pause of a saga's call applies to all versions of the saga.
// The caller checks that the type exists.
func (a Admin) Pause(ctx context.Context, commandType, actor, reason string) (Action, error) {
	return a.switchType(ctx, "pause", commandType, actor, reason)
}

// Resume reverses [Admin.Pause]. It returns [ErrRefused] unless the type is paused.
func (a Admin) Resume(ctx context.Context, commandType, actor, reason string) (Action, error) {
	return a.switchType(ctx, "resume", commandType, actor, reason)
}

// Paused reports whether a type is paused.
func (a Admin) Paused(ctx context.Context, commandType string) (paused bool, err error) {
	err = a.DB.QueryRow(ctx, pgsql.Expand(`SELECT `+queue.PausedSinceSQL("$1::text")+` IS NOT NULL`, a.Schema), pgx.QueryExecModeExec, commandType).Scan(&paused)
	return paused, err
}

func (a Admin) switchType(ctx context.Context, action, commandType, actor, reason string) (done Action, err error) {
	v := bulk.Validator(fmt.Sprintf("%s command type %.200q", action, commandType))
	if err := cmp.Or(v.Required("type", commandType, 1000, "give the name of a command type"), checkOperator(v, actor, reason)); err != nil {
		return done, err
	}
	result := "paused"
	if action == "resume" {
		if paused, err := a.Paused(ctx, commandType); err != nil {
			return done, fmt.Errorf("%s: %w", v, err)
		} else if !paused {
			return done, fmt.Errorf("%s: %w: it is not paused: see `daybook command types`", v, ErrRefused)
		}
		result = "resumed"
	}
	err = a.changeQueue(ctx,
		func(b *pgx.Batch) {
			a.queueAction(b, &done, recordSQL, uuid.Nil.String(), 0, commandType, action, actor, reason, result, "")
		},
		func(b *pgx.Batch, t queue.Table) { t.SetPaused(b, commandType, action == "pause") })
	if err != nil {
		return Action{}, fmt.Errorf("%s: %w", v, err)
	}
	return done, nil
}
