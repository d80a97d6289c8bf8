package shapecheck

import (
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// EarlyAnswers describes the answers that a saga keeps for keys without an instance.
type EarlyAnswers struct {
	Saga  string
	Count int64
	Keys  []string // of the latest ten
}

// ListEarlyAnswers returns an element for each saga that has such answers.
func ListEarlyAnswers(ctx context.Context, db pgsql.DB, schema string) ([]EarlyAnswers, error) {
	rows, _ := db.Query(ctx, pgsql.Expand(`
SELECT i.saga, count(*), (array_agg(i.key ORDER BY i.input DESC))[:10] FROM {schema}.saga_inputs i
 WHERE i.run = 0 AND i.kind = 'event' AND NOT EXISTS (SELECT FROM {schema}.sagas s WHERE s.saga = i.saga AND s.key = i.key)
 GROUP BY i.saga ORDER BY i.saga`, schema))
	return pgx.CollectRows(rows, pgx.RowToStructByPos[EarlyAnswers])
}
