package commands

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/consumer"
	"github.com/daybook-go/daybook/internal/pgsql"
)

// handOver returns [consumer.ErrAbstain] if the batch has a command that waits for a process with its handler.
func (b *batch) handOver(ctx context.Context) error {
	if b.cfg.WaitForHandler == 0 {
		return nil
	}
	types := b.bus.Types()
	for _, e := range b.entries {
		if _, over := e.standing.over(); e.fault != nil || e.ofSaga && over || slices.Contains(types, e.command.Type) {
			continue
		}
		b.unhandled.Store(e)
		why, err := b.abstains(ctx, b.db)
		if err != nil {
			return err
		}
		if why != "" {
			b.log.Warn("dispatcher waits for a handler", "reason", why)
			return consumer.ErrAbstain
		}
	}
	return nil
}

// abstains says why this process leaves the lease to others. That ends when the unhandled command has finished, has waited
// for Config.WaitForHandler or until its deadline, or has gained a handler here.
func (d *Dispatcher) abstains(ctx context.Context, db *pgxpool.Pool) (why string, err error) {
	e := d.unhandled.Load()
	if e == nil {
		return "", nil
	}
	c, until := e.command, e.event.RecordedAt.Add(d.cfg.WaitForHandler)
	var waits bool
	if err := db.QueryRow(ctx, pgsql.Expand(waitsSQL, d.schema), c.ID.String(), until, deadlineOf(c)).Scan(&waits); err != nil {
		return "", fmt.Errorf("commands: check command %s: %w", c.ID, err)
	}
	if !waits || slices.Contains(d.bus.Types(), c.Type) {
		d.unhandled.Store(nil)
		return "", nil
	}
	return fmt.Sprintf("no handler for command %q: commands wait until %s at most for a process that has one (Config.WaitForHandler)",
		c.Type, until.UTC().Format(time.RFC3339)), nil
}

const waitsSQL = `
SELECT clock_timestamp() < least($2::timestamptz, $3::timestamptz)
   AND NOT EXISTS (SELECT FROM {schema}.operations WHERE id = $1::uuid AND finished_at IS NOT NULL)`
