// Package sagadrops stores how many events each saga has dropped, and turns the counts into findings.
package sagadrops

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/base/finding"
	"github.com/daybook-go/daybook/internal/flow"
	"github.com/daybook-go/daybook/internal/pg/pgsql"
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

// key returns the columns cause and type of a count. A guess has the cause of [flow.EffectLeft] there, and its own before
// the step, as in "repeated/tell". The previous release takes an unknown cause for a loss, and its checks would fail.
func (k Kind) key() (cause, eventType string) {
	if k.Cause.IsGuess() {
		return string(flow.EffectLeft), string(k.Cause) + "/" + k.Type
	}
	return string(k.Cause), k.Type
}

// countsSQL is the table with [Kind.key] reversed. The name of a flow's command has no slash.
const countsSQL = `(
SELECT saga, routing, count, accepted, dropped_at, cause AS stored_cause, type AS stored_type,
       CASE WHEN guess THEN split_part(type, '/', 1) ELSE cause END AS cause,
       CASE WHEN guess THEN substr(type, strpos(type, '/') + 1) ELSE type END AS type
  FROM {schema}.saga_drops, LATERAL (SELECT cause = '` + string(flow.EffectLeft) + `' AND strpos(type, '/') > 0) g(guess))`

// Add queues a statement that counts one event for each element of dropped, if there is any.
func Add(b *pgx.Batch, schema, saga string, dropped []Kind) {
	if len(dropped) == 0 {
		return
	}
	var causes, types, routings []string
	var accepted []bool
	for _, d := range dropped {
		cause, eventType := d.key()
		causes = append(causes, cause)
		types = append(types, eventType)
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
	const sql = `SELECT cause, type, routing, accepted FROM ` + countsSQL + ` d WHERE saga = $1 ORDER BY stored_cause, stored_type`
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
		cause, eventType := was.key()
		switch now := current(was.Cause, was.Type); {
		case now.Routing != was.Routing:
			_, err = tx.Exec(ctx, pgsql.Expand(`DELETE FROM {schema}.saga_drops`+where, schema), saga, cause, eventType)
		case now.Accepted != was.Accepted:
			_, err = tx.Exec(ctx, pgsql.Expand(`UPDATE {schema}.saga_drops SET accepted = $4`+where, schema), saga, cause, eventType, now.Accepted)
		}
		if err != nil {
			return fmt.Errorf("update the dropped events of saga %q: %w", saga, err)
		}
	}
	return nil
}

var findingsSQL = `
SELECT d.saga, d.cause, sum(d.count)::bigint, array_agg(d.type ORDER BY d.type), bool_and(d.accepted), max(d.dropped_at)
  FROM ` + countsSQL + ` d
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
		var last time.Time
		err := row.Scan(&saga, &cause, &count, &types, &accepted, &last)
		f := cause.Finding(saga, count, types...)
		if cause.IsGuess() { // a corrected handler or function changes no definition, so its suspicion stays
			f.Cause += "; this last happened at " + last.UTC().Format(time.RFC3339)
			f.Remedy += fmt.Sprintf("; after a fix, this stays listed until the saga has a new Version, you accept it, "+
				"or %d days have passed since it last happened", keep/(24*time.Hour))
		}
		f.Accepted = accepted
		return f, err
	})
	if err != nil && !pgsql.IsMissing(err) && !pgsql.Is(err, pgsql.InsufficientPrivilege) {
		return nil, fmt.Errorf("read the dropped events of sagas: %w", err)
	}
	return slices.DeleteFunc(found, func(f finding.Finding) bool { return f.Code == "" }), nil
}
