package dispatch

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/inner"
	"github.com/daybook-go/daybook/internal/command/dispatch/wire"
	"github.com/daybook-go/daybook/internal/evolution/stored"
	"github.com/daybook-go/daybook/internal/evolution/upcast"
	"github.com/daybook-go/daybook/internal/worker/report"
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

// handoverFor returns the reason why e must wait for another process, or nil if it can run here.
func (d *Dispatcher) handoverFor(e *entry, registered bool) *handover {
	c, reason := e.command, ""
	if registered {
		unknown, err := inner.Of(d.bus).CheckStored(c.Type, c.ContentType, c.Data)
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
	if _, reported := d.unreadableSince.Load(e.command.Type); !reported {
		d.reportOutdated(e.command.Type, cause)
	}
	return &handover{
		command: e.command, until: d.unreadableStart(e).Add(cmp.Or(d.cfg.WaitForHandler, defaultWaitForReader)),
		reason: fmt.Sprintf("command %q: %v", e.command.Type, cause),
	}
}

// reportOutdated tells `daybook status` why the commands of a type wait although this process has their handler. The
// entry stays in the report, because the code of a process does not change.
func (d *Dispatcher) reportOutdated(commandType string, err error) {
	cause, eventType := report.Classify(err, report.Other)
	if cause != report.UnknownEvent && cause != report.NewerCode {
		return
	}
	handler := report.Worker{Kind: report.OutdatedHandler, Name: commandType, State: "running", UnknownEvent: eventType}
	d.conns.Reporter(d.schema).Add(nil, func() report.Worker { return handler })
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

// handOverIfWaiting returns h, or nil once the command has finished, has waited long enough, has reached its deadline, or
// has a handler in this process.
func (d *Dispatcher) handOverIfWaiting(ctx context.Context, h *handover) error {
	c := h.command
	var waits bool
	if err := d.db.QueryRow(ctx, d.expand(waitsSQL), c.ID.String(), h.until, wire.DeadlineOf(c)).Scan(&waits); err != nil {
		return fmt.Errorf("commands: check command %s: %w", c.ID, err)
	}
	if !waits || h.unknownType && d.handles(c.Type) {
		return nil
	}
	return h
}

const waitsSQL = `
SELECT clock_timestamp() < least($2::timestamptz, $3::timestamptz)
   AND NOT EXISTS (SELECT FROM {schema}.operations WHERE id = $1::uuid AND finished_at IS NOT NULL)`
