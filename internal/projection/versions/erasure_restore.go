package versions

import (
	"context"
	"time"

	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/store/losses"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// ErasureStage is an SQL condition for the erasures e that have not reached a stage.
type ErasureStage string

// The stages that [AwaitRestoredErasures] can wait for.
const (
	ViewsClean ErasureStage = "e.completed_at IS NULL AND e.clean_at IS NULL" // only beside a mirror
	Completed  ErasureStage = "e.completed_at IS NULL"
)

// AwaitRestoredErasures waits until the erasures from before a new epoch have reached a stage. Until then, the restored read
// models have the erased data. It calls waiting before it first sleeps, and returns an error only if ctx ends after that.
//
// The wait also ends when an operator accepts the loss. A role that may not read the erasures does not wait, and neither does
// any other lasting error stop a start.
func AwaitRestoredErasures(ctx context.Context, db pgsql.DB, store string, stage ErasureStage, waiting func()) error {
	for poll, first := (backoff.Exponential{Min: 50 * time.Millisecond, Max: time.Second}), true; ; first = false {
		var pending bool
		epoch, err := losses.OpenEpoch(ctx, db, store)
		if err == nil && !epoch.IsZero() {
			err = db.QueryRow(ctx, pgsql.Expand(`
SELECT EXISTS (SELECT FROM {schema}.erasures e WHERE `+string(stage)+` AND e.requested_at < $1 AND e.first_completed_at IS NULL)`, store), epoch).Scan(&pending)
		}
		if ctx.Err() != nil && !first {
			return ctx.Err()
		} else if !pending && !pgsql.IsOutage(err) {
			return nil
		}
		if first {
			waiting()
		}
		poll.Sleep(ctx)
	}
}
