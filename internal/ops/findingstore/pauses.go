package findingstore

import (
	"context"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/command/dispatch/queue"
	"github.com/daybook-go/daybook/internal/ops/scheduleadmin"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

// PauseBypassed is the code of the finding that a release may do paused work under another name. Its subject is the
// paused name.
const PauseBypassed = "pause-bypassed"

// Pause names something that is paused. Kind is "command", "job", "projection" or "inbox".
type Pause struct{ Kind, Name string }

// Pauses returns what is paused, sorted. It finds nothing on an older schema, or for a role that may not read the pauses.
func Pauses(ctx context.Context, db pgsql.DB, schema string) ([]Pause, error) {
	rows, _ := db.Query(ctx, pgsql.Expand(pausesSQL, schema), pgx.QueryExecModeExec)
	pauses, err := pgx.CollectRows(rows, pgx.RowToStructByPos[Pause])
	if err != nil && !pgsql.IsMissing(err) && !pgsql.Is(err, pgsql.InsufficientPrivilege) {
		return nil, fmt.Errorf("read the pauses: %w", err)
	}
	return pauses, nil
}

const pausesSQL = `
SELECT 'command', unnest(` + queue.PausedTypesSQL + `)
UNION ALL SELECT 'job', j.job FROM (` + scheduleadmin.PausedJobsSQL + `) j
UNION ALL (` + registry.PausedSQL + `) ORDER BY 1, 2`

// withoutEndedPauses removes the findings about pauses that have ended since the program's last check.
func withoutEndedPauses(ctx context.Context, db pgsql.DB, schema string, list []Stored) ([]Stored, error) {
	if !slices.ContainsFunc(list, func(s Stored) bool { return s.Code == PauseBypassed }) {
		return list, nil
	}
	pauses, err := Pauses(ctx, db, schema)
	return slices.DeleteFunc(list, func(s Stored) bool {
		return s.Code == PauseBypassed && !slices.ContainsFunc(pauses, func(p Pause) bool { return p.Name == s.Subject })
	}), err
}
