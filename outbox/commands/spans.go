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
func (d *Dispatcher) execute(ctx context.Context, e *entry) (result, error) {
	ctx, span := instrument.From(ctx).StartProcess(ctx, instrument.Destination{Name: Topic}, &e.event)
	res, err := d.runEntry(ctx, e)
	if span.Recording() {
		failure := err
		if res.state == bus.OperationFailed {
			failure = errFailed
		}
		span.Set(slog.String("daybook.operation.state", string(res.state)))
		span.Finish(failure)
	}
	return res, err
}

// replyHeaders returns the trace context and baggage that a reply inherits from its command. A stale trace context is
// dropped, because the reply's own time would make it look recent.
func replyHeaders(e *entry) (headers map[string]string) {
	sent, names := e.command.Metadata.Headers, []string{instrument.HeaderBaggage}
	if sent[eventstore.HeaderTraceparent] != "" && !(instrument.Cause{Age: time.Since(e.event.RecordedAt)}).Stale() {
		names = append(names, eventstore.HeaderTraceparent, eventstore.HeaderTracestate)
	}
	for _, name := range names {
		if sent[name] == "" {
			continue
		}
		if headers == nil {
			headers = map[string]string{}
		}
		headers[name] = sent[name]
	}
	return headers
}
