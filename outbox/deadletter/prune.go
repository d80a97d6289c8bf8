package deadletter

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/worker/parking"
	"github.com/daybook-go/daybook/internal/worker/service"
)

const pruneBatch = 1000

// Prune removes closed letters that were closed before now - olderThan, and plans that ended before it, in small
// transactions; it returns how many letters. Open letters are never removed, and what people did stays on record. Of
// several processes one does the work, the others return at once. It ends with ctx, and what is removed by then stays so.
func (l *Letters) Prune(ctx context.Context, olderThan time.Duration) (int64, error) {
	if olderThan < 0 {
		return 0, check.Invalid("olderThan", olderThan.String(), "is below 0", "name an age")
	}
	var total int64
	for {
		var deleted int64
		var more bool
		err := l.write(ctx, "prune", func(tx pgx.Tx) (err error) {
			deleted, more = 0, false
			var mine bool
			if err := tx.QueryRow(ctx, `SELECT pg_try_advisory_xact_lock(hashtextextended($1, 0))`, l.lockName("prune")).Scan(&mine); err != nil || !mine {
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

func (l *Letters) lockName(what string) string {
	return "daybook deadletter " + what + "\x1f" + l.cfg.Schema
}

// Run removes what is older than Config.Retention, and tells the log when sequences begin to wait for people for longer
// than Config.AlarmAfter. It may run in every process. It returns nil when ctx ends; what fails meanwhile is tried
// again, with a line in the log when that begins.
func (l *Letters) Run(ctx context.Context) error {
	alarmed := false
	service.Periodic{
		Every: l.cfg.Every, Logger: l.cfg.Logger,
		Failed: "old dead letters cannot be removed, which grow until they can", Recovered: "old dead letters are removed again",
		Do: func(ctx context.Context) error {
			_, err := l.Prune(ctx, l.cfg.Retention)
			switch h := l.Health(ctx); {
			case !h.Ready && h.State == "parked" && !alarmed:
				alarmed = true
				l.cfg.Logger.Warn("sequences wait for people", "reason", h.Reason)
			case h.Ready && alarmed:
				alarmed = false
				l.cfg.Logger.Info("no sequence waits for people for too long any more")
			}
			return err
		},
	}.Run(ctx)
	return nil
}
