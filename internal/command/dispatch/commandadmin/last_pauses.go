package commandadmin

import (
	"context"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/command/dispatch/queue"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// PauseRecord says who has paused a command type, and why.
type PauseRecord struct{ Type, Actor, Reason string }

// LastPauses returns the latest pause of each paused type. The operator may have named another version of its call.
func (a Admin) LastPauses(ctx context.Context) ([]PauseRecord, error) {
	rows, _ := a.DB.Query(ctx, pgsql.Expand(lastPausesSQL, a.Schema), uuid.Nil.String())
	return pgx.CollectRows(rows, pgx.RowToStructByPos[PauseRecord])
}

// In lastPausesSQL, the nil UUID is the command of an action on a whole type.
var lastPausesSQL = `
SELECT DISTINCT ON (t.type) t.type, a.actor, a.reason FROM unnest(` + queue.PausedTypesSQL + `) t(type), {schema}.command_actions a
 WHERE a.command = $1::uuid AND a.action = 'pause' AND ` + queue.SharesPauseSQL("a.type", "t.type") + ` ORDER BY t.type, a.at DESC`
