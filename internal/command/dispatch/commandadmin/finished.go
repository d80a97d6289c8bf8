package commandadmin

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/store/bulk"
	"github.com/daybook-go/daybook/internal/store/tenantsql"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

// Retention tells an operator why a list of finished commands can lack one.
const Retention = "By default, a finished command is kept for 24 hours, and a reactor's for 30 days. " +
	"After Enqueue, its target is not kept unless it is a stream, so look for a sent mail by its type or ID. " +
	"A saga's commands stay with its instance, and only the instance lists those that ran without the queue. Synchronous commands are not kept."

// ListsFinished reports whether the query selects commands that have ended.
func (q Query) ListsFinished() bool { return q.State == Finished || q.State == Done }

// AlsoFinished returns the first page of the finished commands that match q, if q asks for a type or a target in any
// state. Otherwise it returns nil.
func (a Admin) AlsoFinished(ctx context.Context, q Query) (*Page, error) {
	if q.Type+q.Target == "" || q.State+q.Code+q.After != "" {
		return nil, nil
	}
	q.State = Finished
	page, err := a.List(ctx, q)
	return &page, err
}

type finishedCursor struct {
	At time.Time
	ID uuid.UUID
}

func (a Admin) listFinished(ctx context.Context, v bulk.Validator, q Query) (page Page, err error) {
	at, err := bulk.DecodeCursor(v, q.After, func(c finishedCursor) bool { return !c.At.IsZero() })
	if err := cmp.Or(err, v.Limit(q.Limit), q.validate(v)); err != nil {
		return Page{}, err
	}
	var s bulk.Query
	s.Filter(q.State == Done, "m.state = 'done'")
	q.State = ""
	s.Residual = append(s.Residual, q.conditions(&s)...)
	err = bulk.Tx{ReadOnly: true}.Run(ctx, a.DB.(bulk.DB), func(tx pgx.Tx) (err error) {
		page, err = Admin{DB: tx, Schema: a.Schema}.readFinished(ctx, s, at, cmp.Or(q.Limit, defaultLimit))
		return err
	})
	if err != nil {
		return Page{}, fmt.Errorf("%s: %w", v, err)
	}
	return page, nil
}

// readFinished returns a page of the finished commands m that meet the residual conditions of s.
func (a Admin) readFinished(ctx context.Context, s bulk.Query, after *finishedCursor, limit int) (Page, error) {
	before := "true"
	if after != nil {
		before = s.Bind("at <= %[1]s::timestamptz AND (at < %[1]s::timestamptz OR id < %[2]s::uuid)", after.At, after.ID.String())
	}
	s.Order = "m.at DESC, m.id DESC"
	s.Filter(true, "m.listed")
	sql := `SELECT ` + columnsSQL + `, '', m.at, s.replied_at, m.matches, m.nth, m.nth = ` + fmt.Sprint(bulk.MaxScanned) + `
  FROM (` + s.PageSQL("m.*", "("+finishedSQL(before)+") m", limit) + `) m` + joinsSQL + ` ORDER BY m.nth`
	type row struct {
		Command
		at, repliedAt time.Time
	}
	rows, next, err := bulk.ReadPage(a.query(ctx, sql, s.Args...), limit,
		func(r *row) []any { return append(r.scanTargets(), &r.at, &r.repliedAt) },
		func(r row) finishedCursor { return finishedCursor{r.at, r.ID} })
	page := Page{Commands: []Command{}, Next: next}
	for _, r := range rows {
		r.FinishedAt = cmp.Or(r.FinishedAt, r.repliedAt)
		page.Commands = append(page.Commands, r.Command)
	}
	return page, err
}

// recentMessagesSQL is the part of the outbox in which the target of a finished command is looked for.
var recentMessagesSQL = fmt.Sprintf(`(SELECT id, key, topic FROM {schema}.outbox ORDER BY first_position DESC LIMIT %d)`, bulk.MaxScanned)

// finishedSQL is a source of the rows m, like failedSQL. It has the newest operations, and the newest commands of
// reactors, which may have none. listed is false for the rows that the other part or another state covers.
//
// An operation has no target. That comes from the saga's row, the newest rows of the outbox, or the stream.
func finishedSQL(before string) string {
	limit := fmt.Sprint(" LIMIT ", bulk.MaxScanned)
	newest := ` WHERE ` + before + ` ORDER BY at DESC, id DESC` + limit
	return `
WITH sent AS MATERIALIZED (
  SELECT jsonb_object_agg(e.id, e.key) FILTER (WHERE e.topic = 'commands' AND e.id IS NOT NULL) AS keys
    FROM ` + recentMessagesSQL + ` e)
SELECT f.id, 0::bigint AS position, f.type, '' AS correlation_id, f.recorded_at, NULL::timestamptz AS failed_at, 0 AS attempts,
       false AS key_used, false AS retried, ` + notStoredSQL + `, f.at, f.state,
       coalesce(s.target COLLATE "C", (SELECT keys FROM sent) ->> f.id::text, f.stream) AS key,
       CASE WHEN ` + tenantsql.HasTenantsSQL + ` THEN ` + tenantsql.OwnerSQL("f.scope") + ` ELSE '' END AS tenant,
       CASE WHEN f.of_reactor THEN f.state <> 'sent' OR (SELECT o.finished_at FROM {schema}.operations o WHERE o.id = f.id) IS NOT NULL
            WHEN s.run = 0 THEN false
            ELSE f.state <> 'failed' OR (SELECT true FROM {schema}.failed_commands k WHERE k.id = f.id) IS NULL END AS listed
  FROM ((SELECT * FROM (SELECT id, finished_at AS at, type, state, scope, stream, accepted_at AS recorded_at, false AS of_reactor
                          FROM {schema}.operations WHERE finished_at IS NOT NULL) o` + newest + `)
        UNION ALL
        SELECT c.* FROM (` + registry.SagasSQL + `) n, LATERAL (
          SELECT * FROM (SELECT command AS id, sent_at AS at, type, state, key, '', sent_at, true
                           FROM {schema}.saga_commands WHERE saga = n.saga AND run = 0) c` + newest + `) c
        ORDER BY at DESC, id DESC` + limit + `) f
  LEFT JOIN LATERAL (SELECT target, run FROM {schema}.saga_commands WHERE command = f.id LIMIT 1) s ON true
 ORDER BY f.at DESC, f.id DESC OFFSET 0`
}
