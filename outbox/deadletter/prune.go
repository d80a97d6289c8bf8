package deadletter

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/worker/parking"
	"github.com/daybook-go/daybook/internal/worker/service"
)

const pruneBatch = 1000

// prune deletes the dead letters that were closed, and the plans that ended, more than olderThan ago. It returns the
// number of deleted dead letters. It never deletes open dead letters or the audit records of actions.
//
// prune works in small transactions, which stay committed if ctx ends. If another process is pruning, it returns at
// once.
func (l *Letters) prune(ctx context.Context, olderThan time.Duration) (int64, error) {
	var total int64
	for {
		var deleted int64
		var more bool
		err := l.write(ctx, "prune", func(tx pgx.Tx) (err error) {
			deleted, more = 0, false
			var locked bool
			if err := tx.QueryRow(ctx, `SELECT pg_try_advisory_xact_lock(hashtextextended($1, 0))`, l.lockName("prune")).Scan(&locked); err != nil || !locked {
				return err
			}
			deleted, more, err = parking.Prune(ctx, tx, l.cfg.Schema, olderThan, pruneBatch)
			return err
		})
		total += deleted
		if err != nil || !more {
			return total, err
		}
	}
}

func (l *Letters) lockName(operation string) string {
	return "daybook deadletter " + operation + "\x1f" + l.cfg.Schema
}

// Run prunes with Config.Retention until ctx ends, and then returns nil. It logs a warning when a parked partition key
// exceeds Config.AlarmAfter. After a failure it retries, and logs only the first of consecutive failures. Run may be
// called in every process.
func (in internals) Run(ctx context.Context, l *Letters) error {
	reporter, leave := service.Reporter(ctx, l.cfg.Schema, l.pool)
	defer leave()
	alarmed := false
	service.Periodic{
		Every: l.cfg.Every, Logger: l.cfg.Logger, Reporter: reporter, Name: "dead letter pruning",
		Failed: "pruning dead letters failed; retrying", Recovered: "pruning dead letters recovered",
		Do: func(ctx context.Context) error {
			_, err := l.prune(ctx, l.cfg.Retention)
			switch h := in.Health(ctx, l); {
			case !h.Ready && h.State == "parked" && !alarmed:
				alarmed = true
				l.cfg.Logger.Warn("partition keys parked for too long; redrive or discard their dead letters", "reason", h.Reason)
			case h.Ready && alarmed:
				alarmed = false
				l.cfg.Logger.Info("parked-key alarm cleared")
			}
			return err
		},
	}.Run(ctx)
	return nil
}
