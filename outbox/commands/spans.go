package commands

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/instrument"
)

var errFailed = errors.New("commands: the command failed")

// execute is [Dispatcher.runEntry] inside a span that continues the sender's trace.
func (d *Dispatcher) execute(ctx context.Context, e *entry) (verdict, error) {
	ctx, span := instrument.From(ctx).StartProcess(ctx, instrument.Destination{Name: Topic}, &e.event)
	v, err := d.runEntry(ctx, e)
	if span.Recording() {
		failure := err
		if v.state == bus.OperationFailed {
			failure = errFailed
		}
		span.Set(slog.String("daybook.operation.state", string(v.state)))
		span.Finish(failure)
	}
	return v, err
}

// replyHeaders returns the trace context that a reply inherits from its command. A stale one is dropped, because the
// reply's own time would make it look recent.
func replyHeaders(e *entry) map[string]string {
	sent := e.command.Metadata.Headers
	if sent[eventstore.HeaderTraceparent] == "" || (instrument.Cause{Age: time.Since(e.event.RecordedAt)}).Stale() {
		return nil
	}
	headers := map[string]string{eventstore.HeaderTraceparent: sent[eventstore.HeaderTraceparent]}
	if state := sent[eventstore.HeaderTracestate]; state != "" {
		headers[eventstore.HeaderTracestate] = state
	}
	return headers
}
