// Package sagadrops stores how many events each saga has dropped, and turns the counts into findings.
package sagadrops

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/base/finding"
	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

// keep is how long a count lasts after its latest drop.
const keep = 30 * 24 * time.Hour

// Kind identifies a count of dropped events, and says how a definition treats them.
type Kind struct {
	Cause    flow.DropCause
	Type     string
	Routing  string // changes when the definition may have been corrected
	Accepted bool
}

// Add queues a statement that counts one event for each element of dropped, if there is any.
func Add(b *pgx.Batch, schema, saga string, dropped []Kind) {
	if len(dropped) == 0 {
		return
	}
	var causes, types, routings []string
	var accepted []bool
	for _, d := range dropped {
		causes = append(causes, string(d.Cause))
		types = append(types, d.Type)
		routings = append(routings, d.Routing)
		accepted = append(accepted, d.Accepted)
	}
	b.Queue(pgsql.Expand(addSQL, schema), saga, keep, causes, types, routings, accepted)
}

// addSQL locks its rows in the order of their keys, as [Review] does.
const addSQL = `
INSERT INTO {schema}.saga_drops AS d (saga, cause, type, routing, accepted, count)
SELECT $1, u.cause, u.type, u.routing, u.accepted, count(*)
  FROM unnest($3::text[], $4::text[], $5::text[], $6::boolean[]) u(cause, type, routing, accepted)
 GROUP BY u.cause, u.type, u.routing, u.accepted ORDER BY u.cause COLLATE "C", u.type COLLATE "C"
    ON CONFLICT (saga, cause, type) DO UPDATE
   SET routing = excluded.routing, accepted = excluded.accepted, dropped_at = excluded.dropped_at,
       count = excluded.count + CASE WHEN d.dropped_at > excluded.dropped_at - $2::interval THEN d.count ELSE 0 END`

// List returns the kinds of a saga's counts, in the order of their keys.
func List(ctx context.Context, db pgsql.DB, schema, saga string) ([]Kind, error) {
	const sql = `SELECT cause, type, routing, accepted FROM {schema}.saga_drops WHERE saga = $1 ORDER BY cause, type`
	rows, _ := db.Query(ctx, pgsql.Expand(sql, schema), saga)
	kinds, err := pgx.CollectRows(rows, pgx.RowToStructByPos[Kind])
	if err != nil {
		return nil, fmt.Errorf("read the dropped events of saga %q: %w", saga, err)
	}
	return kinds, nil
}

// Review takes the result of [List]. It removes the counts of events that the current definition routes in another way,
// and updates which of the rest are accepted.
func Review(ctx context.Context, tx pgx.Tx, schema, saga string, stored []Kind, current func(flow.DropCause, string) Kind) (err error) {
	const where = ` WHERE saga = $1 AND cause = $2 AND type = $3`
	for _, was := range stored {
		switch now := current(was.Cause, was.Type); {
		case now.Routing != was.Routing:
			_, err = tx.Exec(ctx, pgsql.Expand(`DELETE FROM {schema}.saga_drops`+where, schema), saga, was.Cause, was.Type)
		case now.Accepted != was.Accepted:
			_, err = tx.Exec(ctx, pgsql.Expand(`UPDATE {schema}.saga_drops SET accepted = $4`+where, schema), saga, was.Cause, was.Type, now.Accepted)
		}
		if err != nil {
			return fmt.Errorf("update the dropped events of saga %q: %w", saga, err)
		}
	}
	return nil
}

var findingsSQL = `
SELECT d.saga, d.cause, sum(d.count)::bigint, array_agg(d.type ORDER BY d.type), bool_and(d.accepted)
  FROM {schema}.saga_drops d
 WHERE d.dropped_at > now() - $1::interval AND NOT ` + registry.SagaRetiredSQL(registry.SagaConsumerSQL("d.saga"), "1") + `
 GROUP BY d.saga, d.cause ORDER BY d.saga, d.cause`

// Findings reports the events that sagas have dropped. Their managers count them, so no program records these findings.
func Findings(ctx context.Context, db pgsql.DB, schema string) ([]finding.Finding, error) {
	rows, _ := db.Query(ctx, pgsql.Expand(findingsSQL, schema), keep)
	found, err := pgx.CollectRows(rows, func(row pgx.CollectableRow) (finding.Finding, error) {
		var saga string
		var cause flow.DropCause
		var count int64
		var types []string
		var accepted bool
		err := row.Scan(&saga, &cause, &count, &types, &accepted)
		f := cause.Finding(saga, count, types...)
		f.Accepted = accepted
		return f, err
	})
	if err != nil && !pgsql.IsMissing(err) && !pgsql.Is(err, pgsql.InsufficientPrivilege) {
		return nil, fmt.Errorf("read the dropped events of sagas: %w", err)
	}
	return slices.DeleteFunc(found, func(f finding.Finding) bool { return f.Code == "" }), nil
}
