package commands

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/evolution/stored"
	"github.com/daybook-go/daybook/internal/evolution/upcast"
	"github.com/daybook-go/daybook/internal/pg/pgsql"
)

// defaultWaitForReader replaces a zero Config.WaitForHandler for commands that only other code can read.
const defaultWaitForReader = 2 * time.Minute

// Processes of releases before schema version 13 claim no offers. If a command that cannot run here stays unclaimed for
// yieldAfter, the leader leaves the lease to them for yieldFor, once per command type.
const yieldAfter, yieldFor = 3 * time.Second, 2 * time.Second

// handover is a command that is left to another process.
type handover struct {
	command     bus.Command
	until       time.Time
	why         string
	unknownType bool
	yieldUntil  time.Time // limits the time without the lease, unless zero
}

func (h *handover) Error() string {
	return fmt.Sprintf("%s: it waits until %s at most for a process that can run it (Config.WaitForHandler)",
		h.why, h.until.UTC().Format(time.RFC3339))
}

// handOver returns a [*handover] if the command must wait for a process with other code.
func (d *Dispatcher) handOver(ctx context.Context, e *entry) error {
	if _, over := e.standing.over(); e.ofSaga && over {
		return nil
	}
	if h := d.handoverOf(e, d.handles(e.command.Type)); h != nil {
		return d.leave(ctx, h)
	}
	return nil
}

// handles reports whether the bus has a handler for a command type. Handlers are never removed.
func (d *Dispatcher) handles(commandType string) bool {
	_, known := d.handled.Load(commandType)
	if !known && slices.Contains(d.bus.Types(), commandType) {
		d.handled.Store(commandType, true)
		return true
	}
	return known
}

// reviewHandovers ends the waits that are over, reports the others to Health, and decides whether to yield the lease.
func (l *leader) reviewHandovers() {
	now := time.Now()
	if now.Before(l.nextReview) {
		return
	}
	l.nextReview = now.Add(tellEvery)
	l.mu.Lock()
	defer l.mu.Unlock()
	var first *handover
	types := sync.OnceValue(l.bus.Types)
	for _, e := range l.offered {
		h := e.offer.handover
		if h == nil || e.offer.claimed {
			continue
		}
		if l.canOffer && (now.After(h.until) || e.command.PastDeadline(now) || h.unknownType && slices.Contains(types(), e.command.Type)) {
			e.offer.handover = nil // its worker checks again, by the database's clock
			continue
		}
		first = cmp.Or(first, h)
		if !l.yielding && (!l.canOffer || now.Sub(e.offer.since) > yieldAfter && !l.yielded[e.command.Type] && !l.runsSlowCommand()) {
			if l.canOffer {
				l.yielded[e.command.Type], h.yieldUntil = true, now.Add(yieldFor)
			}
			l.yielding = true
			l.unhandled.Store(h)
			signal(l.wake)
		}
	}
	if l.blocked.Swap(first) == nil && first != nil {
		l.log.Warn("dispatcher waits for a handler", "reason", first.Error())
	}
	l.schedule()
}

// runsSlowCommand reports whether yielding, which waits for the running commands, would delay other keys for long.
func (l *leader) runsSlowCommand() bool {
	for e := range l.running {
		if time.Since(e.began) > yieldFor/4 {
			return true
		}
	}
	return false
}

// handoverOf returns nil if e has no reason to wait.
func (d *Dispatcher) handoverOf(e *entry, registered bool) *handover {
	c, why := e.command, ""
	if registered {
		unknown, err := d.bus.CheckStored(c.Type, c.ContentType, c.Data)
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
	return &handover{command: c, until: e.event.RecordedAt.Add(d.cfg.WaitForHandler), why: why, unknownType: !registered}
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

// leave returns h, unless the wait is over.
func (d *Dispatcher) leave(ctx context.Context, h *handover) error {
	why, err := d.waitReason(ctx, d.db, h)
	if why == "" {
		return err
	}
	return h
}

// abstains says why this process leaves the lease to others.
func (d *Dispatcher) abstains(ctx context.Context, db pgsql.Conn) (why string, err error) {
	if h := d.unhandled.Load(); h != nil {
		if why, err = d.waitReason(ctx, db, h); why == "" && err == nil {
			d.unhandled.Store(nil)
		}
	}
	return why, err
}

// waitReason is empty once the command has finished, has waited long enough or until its deadline, or has gained a
// handler here.
func (d *Dispatcher) waitReason(ctx context.Context, db pgsql.DB, h *handover) (string, error) {
	c := h.command
	var waits bool
	if err := db.QueryRow(ctx, pgsql.Expand(waitsSQL, d.schema), c.ID.String(), h.until, deadlineOf(c)).Scan(&waits); err != nil {
		return "", fmt.Errorf("commands: check command %s: %w", c.ID, err)
	}
	if !waits || h.unknownType && d.handles(c.Type) || !h.yieldUntil.IsZero() && time.Now().After(h.yieldUntil) {
		return "", nil
	}
	return h.Error(), nil
}

const waitsSQL = `
SELECT clock_timestamp() < least($2::timestamptz, $3::timestamptz)
   AND NOT EXISTS (SELECT FROM {schema}.operations WHERE id = $1::uuid AND finished_at IS NOT NULL)`
