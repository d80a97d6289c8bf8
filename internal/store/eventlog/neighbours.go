package eventlog

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/evolution/upcast"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// NeighbourQuery selects the events after a position that belong to other tenants than some.
type NeighbourQuery struct {
	After  int64
	Except []string
	// Types, unless empty, selects the events that have or replace one of these types.
	Types                         []string
	FirstPartition, LastPartition int
}

// FindNeighbour reports whether the log has an event that q selects. If it finds none, there will be none up to through,
// and a later search can start there. One call searches a limited number of positions.
func (r Reader) FindNeighbour(ctx context.Context, q NeighbourQuery) (found bool, through int64, err error) {
	var head *int64 // NULL before the first append
	if err := r.queryRow(ctx, DrawnHeadSQL).Scan(&head); err != nil {
		return false, 0, fmt.Errorf("read the head of the log: %w", err)
	}
	if head == nil || *head <= q.After {
		return false, q.After, nil
	}
	through = min(*head, q.After+maxSpan)
	// The statement is planned with its arguments, so that it reads only the table partitions of the range.
	err = r.DB.QueryRow(ctx, pgsql.Expand(neighbourSQL, r.Schema), pgx.QueryExecModeExec,
		q.After, through, q.Except, pgsql.NotNull(q.Types), q.FirstPartition, q.LastPartition).Scan(&found)
	if err != nil {
		return false, 0, fmt.Errorf("search the log for events of other tenants: %w", err)
	}
	return found, through, nil
}

// neighbourSQL orders the events, because the planner may otherwise expect an early match in a scan of the whole table.
var neighbourSQL = `
SELECT (SELECT e.position FROM ` + RangeSQL("e.position, e.tenant, e.partition, e.type, e.headers", "$1::bigint", "$2::bigint") + ` e
         WHERE e.tenant <> ALL ($3::text[]) AND e.partition BETWEEN $5::int AND $6::int AND ` + upcast.SelectsSQL("$4::text[]") + `
         ORDER BY e.position LIMIT 1) IS NOT NULL`
