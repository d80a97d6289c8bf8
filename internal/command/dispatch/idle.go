package dispatch

import (
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/command/dispatch/queue"
	"github.com/daybook-go/daybook/internal/command/dispatch/wire"
	"github.com/daybook-go/daybook/internal/store/eventlog"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

// OnlyStepsWait reports whether there are unfinished commands, and each of them waits under its saga step's Retry and is
// not due, or is queued behind such a command. With Config.ExactRetryClock, every wait for a retry or for a circuit
// breaker counts like that of a step.
func (d *Dispatcher) OnlyStepsWait(ctx context.Context) (bool, error) {
	recalling := d.isRecalling()
	next, unread, err := d.readNext(ctx)
	if err != nil {
		return false, fmt.Errorf("commands: read the unfinished commands: %w", err)
	}
	return !recalling && !d.isRecalling() && !unread && next.Type != "" && !next.Due, nil
}

// isRecalling reports whether commands that are set aside may become due while the clock stands still.
func (d *Dispatcher) isRecalling() bool {
	s := d.scheduler.Load()
	if s == nil {
		return false
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.board.OwesRecalls() || s.recalling
}

// NextRetry returns the type of the command whose wait ends first, and the time at which it does. The time is zero
// unless Config.ExactRetryClock is set and a command waits. NextRetry exists for package daybooktest.
func (d *Dispatcher) NextRetry() (commandType string, due time.Time) {
	if !d.clock.exact {
		return "", time.Time{}
	}
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	next, _, err := d.readNext(ctx)
	if err != nil {
		d.log.Warn("dispatcher: reading the next retry failed", "error", err.Error())
	}
	return next.Type, next.At.UTC()
}

// readNext reads the first waiting command, and whether the outbox has an unfinished one that is not in the table.
func (d *Dispatcher) readNext(ctx context.Context) (next queue.Next, unread bool, err error) {
	b := &pgx.Batch{}
	b.Queue("BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY")
	b.Queue(pgsql.LockForReadSQL(pgsql.Tables(d.schema, "outbox", "segments", "operations", "saga_commands", "queued_commands", "command_lanes")...))
	d.table.SetClock(b, d.clock.inTable())
	b.Queue(d.expand(unreadSQL)).QueryRow(func(row pgx.Row) error { return row.Scan(&unread) })
	policy := wire.HeaderRetry
	if d.clock.exact {
		policy = ""
	}
	d.table.ReadNext(b, policy, &next)
	b.Queue("COMMIT")
	err = d.lifecycle.DB(d.pool).SendBatch(ctx, b).Close()
	return next, unread, err
}

var unreadSQL = `
SELECT EXISTS (SELECT FROM ` + eventlog.CommandsSQL("o.id, o.first_position, o.data", registry.DispatcherCheckpointSQL) + ` e
 WHERE e.data IS NOT NULL AND NOT ` + queue.HasPositionSQL("e.first_position") + `
   AND (SELECT o.finished_at FROM {schema}.operations o WHERE o.id = e.id) IS NULL
   AND coalesce((SELECT c.state FROM {schema}.saga_commands c WHERE c.command = e.id), 'sent') = 'sent')`
