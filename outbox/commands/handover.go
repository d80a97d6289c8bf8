package commands

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/consumer"
	"github.com/daybook-go/daybook/internal/pgsql"
	"github.com/daybook-go/daybook/internal/stored"
	"github.com/daybook-go/daybook/internal/upcast"
)

// defaultWaitForReader replaces a zero Config.WaitForHandler for commands that only other code can read.
const defaultWaitForReader = 2 * time.Minute

// handover is a command that is left to another process.
type handover struct {
	command     bus.Command
	until       time.Time
	why         string
	unknownType bool
}

// handOver returns [consumer.ErrAbstain] if the batch has a command that waits for a process with other code.
func (b *batch) handOver(ctx context.Context) error {
	types := b.bus.Types()
	for _, e := range b.entries {
		if _, over := e.standing.over(); e.fault != nil || e.ofSaga && over {
			continue
		}
		if h := b.handoverOf(e, slices.Contains(types, e.command.Type)); h != nil {
			if err := b.leave(ctx, h); err != nil {
				return err
			}
		}
	}
	return nil
}

// handoverOf returns nil if e has no reason to wait.
func (d *Dispatcher) handoverOf(e *entry, registered bool) *handover {
	c, why := e.command, ""
	if registered {
		unknown, err := stored.CheckCommand(d.bus, c.Type, c.ContentType, c.Data)
		if _, misread := errors.AsType[*stored.MisreadError](err); misread || errors.Is(err, eventstore.ErrNewerVersion) {
			return d.unreadable(e, err)
		}
		if i := slices.IndexFunc(unknown, func(f upcast.Dropped) bool { return !f.Zero }); i >= 0 {
			why = fmt.Sprintf("command %q has the unknown field %q", c.Type, unknown[i].String())
		}
	} else {
		why = fmt.Sprintf("no handler for command %q", c.Type)
	}
	if why == "" || d.cfg.WaitForHandler == 0 {
		return nil
	}
	return &handover{c, e.event.RecordedAt.Add(d.cfg.WaitForHandler), why, !registered}
}

// unreadable describes the wait for code that can read a command, or the events that its handler loads. The time starts
// no earlier than the first such command of the type, so that a backlog waits too, but only once.
func (d *Dispatcher) unreadable(e *entry, cause error) *handover {
	first, _ := d.unreadableSince.LoadOrStore(e.command.Type, time.Now())
	since := first.(time.Time)
	if e.event.RecordedAt.After(since) {
		since = e.event.RecordedAt
	}
	return &handover{
		command: e.command, until: since.Add(cmp.Or(d.cfg.WaitForHandler, defaultWaitForReader)),
		why: fmt.Sprintf("command %q: %v", e.command.Type, cause),
	}
}

// leave returns [consumer.ErrAbstain], unless the wait is over.
func (d *Dispatcher) leave(ctx context.Context, h *handover) error {
	why, err := d.waitReason(ctx, d.db, h)
	if why == "" {
		return err
	}
	d.unhandled.Store(h)
	d.log.Warn("dispatcher waits for a handler", "reason", why)
	return consumer.ErrAbstain
}

// abstains says why this process leaves the lease to others.
func (d *Dispatcher) abstains(ctx context.Context, db *pgxpool.Pool) (why string, err error) {
	if h := d.unhandled.Load(); h != nil {
		if why, err = d.waitReason(ctx, db, h); why == "" && err == nil {
			d.unhandled.Store(nil)
		}
	}
	return why, err
}

// waitReason is empty once the command has finished, has waited long enough or until its deadline, or has gained a
// handler here.
func (d *Dispatcher) waitReason(ctx context.Context, db *pgxpool.Pool, h *handover) (string, error) {
	c := h.command
	var waits bool
	if err := db.QueryRow(ctx, pgsql.Expand(waitsSQL, d.schema), c.ID.String(), h.until, deadlineOf(c)).Scan(&waits); err != nil {
		return "", fmt.Errorf("commands: check command %s: %w", c.ID, err)
	}
	if !waits || h.unknownType && slices.Contains(d.bus.Types(), c.Type) {
		return "", nil
	}
	return fmt.Sprintf("%s: commands wait until %s at most for a process that can run it (Config.WaitForHandler)",
		h.why, h.until.UTC().Format(time.RFC3339)), nil
}

const waitsSQL = `
SELECT clock_timestamp() < least($2::timestamptz, $3::timestamptz)
   AND NOT EXISTS (SELECT FROM {schema}.operations WHERE id = $1::uuid AND finished_at IS NOT NULL)`
