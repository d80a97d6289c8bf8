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
	"github.com/daybook-go/daybook/internal/backoff"
	"github.com/daybook-go/daybook/internal/evolution/stored"
	"github.com/daybook-go/daybook/internal/evolution/upcast"
	"github.com/daybook-go/daybook/internal/pg/pgsql"
	"github.com/daybook-go/daybook/outbox/commands/internal/wire"
)

// defaultWaitForReader replaces a zero Config.WaitForHandler for commands that only different code can read.
const defaultWaitForReader = 2 * time.Minute

// handover is the error for a command that waits for another process, because this one cannot run it.
type handover struct {
	command     bus.Command
	until       time.Time
	reason      string
	unknownType bool
}

func (h *handover) Error() string {
	return fmt.Sprintf("%s: waiting until %s for a process that can run it (Config.WaitForHandler)",
		h.reason, h.until.UTC().Format(time.RFC3339))
}

// checkHandover returns a [*handover] if the command must wait for a process with different code. It returns
// errReturned if the command must wait in its saga.
func (d *Dispatcher) checkHandover(ctx context.Context, e *entry) error {
	if _, final := e.sagaRow.finalResult(); e.fromSaga && final {
		return nil
	}
	registered := d.handles(e.command.Type)
	if e.fromSaga && !registered {
		if needs, err := d.needsSagaVersion(ctx, e); err != nil {
			return err
		} else if needs {
			return d.awaitSagaVersion(ctx, e)
		}
	}
	if h := d.handoverFor(e, registered); h != nil {
		return d.handOverIfWaiting(ctx, h)
	}
	return nil
}

// handles reports whether the bus has a handler for a command type. Handlers are never removed.
func (d *Dispatcher) handles(commandType string) bool {
	_, known := d.handledTypes.Load(commandType)
	if !known && slices.Contains(d.bus.Types(), commandType) {
		d.handledTypes.Store(commandType, true)
		return true
	}
	return known
}

// reviewHandovers releases the commands whose wait is over, and reports the others to Health. A leader that cannot
// offer them gives up the lease instead.
func (l *leader) reviewHandovers() {
	now := time.Now()
	if now.Before(l.nextReview) {
		return
	}
	l.nextReview = now.Add(reportEvery)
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
		if !l.expectsClaim(e, now) {
			first = cmp.Or(first, h)
		}
		if !l.yielding && !l.canOffer {
			l.yielding = true
			l.yieldedFor.Store(h)
			backoff.Wake(l.wake)
		}
	}
	if l.blocked.Swap(first) == nil && first != nil {
		l.log.Warn("dispatcher waits for a handler", "reason", first.Error())
	}
	l.schedule()
}

// handoverFor returns the reason why e must wait for another process, or nil if it can run here.
func (d *Dispatcher) handoverFor(e *entry, registered bool) *handover {
	c, reason := e.command, ""
	if registered {
		unknown, err := d.bus.CheckStored(c.Type, c.ContentType, c.Data)
		if _, misread := errors.AsType[*stored.MisreadError](err); misread || errors.Is(err, eventstore.ErrNewerVersion) {
			return d.unreadableHandover(e, err)
		}
		if i := slices.IndexFunc(unknown, func(f upcast.Dropped) bool { return !f.Zero }); i >= 0 {
			reason = fmt.Sprintf("command %q has the unknown field %q", c.Type, unknown[i].String())
		}
	} else {
		reason = fmt.Sprintf("no handler for command %q", c.Type)
	}
	if reason == "" || d.cfg.WaitForHandler == 0 {
		return nil
	}
	return &handover{command: c, until: d.waitStart(c.Type, e.event.RecordedAt).Add(d.cfg.WaitForHandler), reason: reason, unknownType: !registered}
}

// extendHandovers records that another process has taken e, whose next attempt may follow after delay. If e cannot run
// here, the wait of its type starts again, so that commands do not fail while they wait for a limit or a retry.
func (l *leader) extendHandovers(e *entry, delay time.Duration) {
	if e.offer.handover != nil {
		l.ranElsewhere.Store(e.command.Type, l.waitStart(e.command.Type, time.Now().Add(max(delay, 0))))
	}
}

// waitStart returns since, or the time in ranElsewhere if that is later.
func (d *Dispatcher) waitStart(commandType string, since time.Time) time.Time {
	if last, ok := d.ranElsewhere.Load(commandType); ok && last.(time.Time).After(since) {
		return last.(time.Time)
	}
	return since
}

// unreadableHandover returns the handover for a command that this code cannot read, or whose handler cannot read an
// event.
func (d *Dispatcher) unreadableHandover(e *entry, cause error) *handover {
	return &handover{
		command: e.command, until: d.unreadableStart(e).Add(cmp.Or(d.cfg.WaitForHandler, defaultWaitForReader)),
		reason: fmt.Sprintf("command %q: %v", e.command.Type, cause),
	}
}

// unreadableStart returns the start of a wait that begins no earlier than when this process first failed to read a
// command of that type. A backlog of old commands therefore waits too, but only once.
func (d *Dispatcher) unreadableStart(e *entry) time.Time {
	first, _ := d.unreadableSince.LoadOrStore(e.command.Type, time.Now())
	since := first.(time.Time)
	if e.event.RecordedAt.After(since) {
		since = e.event.RecordedAt
	}
	return d.waitStart(e.command.Type, since)
}

// handOverIfWaiting returns h, or nil if the wait is over.
func (d *Dispatcher) handOverIfWaiting(ctx context.Context, h *handover) error {
	reason, err := d.waitReason(ctx, d.db, h)
	if reason == "" {
		return err
	}
	return h
}

// standbyReason returns why this process must not take the lease, or "" if it may.
func (d *Dispatcher) standbyReason(ctx context.Context, db pgsql.Conn) (reason string, err error) {
	if h := d.yieldedFor.Load(); h != nil {
		if reason, err = d.waitReason(ctx, db, h); reason == "" && err == nil {
			d.yieldedFor.Store(nil)
		}
	}
	return reason, err
}

// waitReason returns why the command of h is still waiting. It returns "" once the command has finished, has waited
// long enough, has reached its deadline, or has a handler in this process.
func (d *Dispatcher) waitReason(ctx context.Context, db pgsql.DB, h *handover) (string, error) {
	c := h.command
	var waits bool
	if err := db.QueryRow(ctx, pgsql.Expand(waitsSQL, d.schema), c.ID.String(), h.until, wire.DeadlineOf(c)).Scan(&waits); err != nil {
		return "", fmt.Errorf("commands: check command %s: %w", c.ID, err)
	}
	if !waits || h.unknownType && d.handles(c.Type) {
		return "", nil
	}
	return h.Error(), nil
}

const waitsSQL = `
SELECT clock_timestamp() < least($2::timestamptz, $3::timestamptz)
   AND NOT EXISTS (SELECT FROM {schema}.operations WHERE id = $1::uuid AND finished_at IS NOT NULL)`
