package findingstore

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/flow"
	"github.com/daybook-go/daybook/internal/ops/finding"
	"github.com/daybook-go/daybook/internal/pg/pgsql"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

var dropsSQL = `
SELECT d.saga, d.cause, sum(d.count)::bigint, array_agg(d.type ORDER BY d.type), bool_and(d.accepted)
  FROM {schema}.saga_drops d
 WHERE d.dropped_at > now() - $1::interval AND NOT ` + registry.SagaRetiredSQL(registry.SagaConsumerSQL("d.saga"), "1") + `
 GROUP BY d.saga, d.cause ORDER BY d.saga, d.cause`

// CheckDrops reports the events that sagas have dropped. Their managers count them, so no program records these findings.
func CheckDrops(ctx context.Context, db pgsql.DB, schema string) ([]finding.Finding, error) {
	rows, _ := db.Query(ctx, pgsql.Expand(dropsSQL, schema), flow.KeepDrops)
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
	return found, nil
}

// withDrops adds the findings of [CheckDrops] to a list that has the accepted findings last.
func withDrops(ctx context.Context, db pgsql.DB, schema string, list []Stored) ([]Stored, error) {
	current, err := CheckDrops(ctx, db, schema)
	for _, f := range slices.Backward(current) {
		place := 0
		if f.Accepted {
			place = len(list)
		}
		list = slices.Insert(list, place, Stored{f, "the sagas", Audit, time.Now()})
	}
	return list, err
}
