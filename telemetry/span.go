package telemetry

import (
	"context"
	"log/slog"
	"strings"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/trace"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/instrument"
)

// recorder implements [instrument.Recorder].
type recorder struct{ span trace.Span }

func (r recorder) Rename(name string) { r.span.SetName(name) }

// Set adds attributes, except empty strings. It repairs invalid UTF-8, which would fail the export of a whole batch.
func (r recorder) Set(attrs ...slog.Attr) {
	converted := make([]attribute.KeyValue, 0, len(attrs))
	for _, a := range attrs {
		switch v := a.Value.Any().(type) {
		case string:
			if v != "" {
				converted = append(converted, attribute.String(a.Key, strings.ToValidUTF8(v, "\uFFFD")))
			}
		case int64:
			converted = append(converted, attribute.Int64(a.Key, v))
		case bool:
			converted = append(converted, attribute.Bool(a.Key, v))
		case []string:
			converted = append(converted, attribute.StringSlice(a.Key, v))
		}
	}
	r.span.SetAttributes(converted...)
}

// Finish ends the span. It records only the type of err, because the text may quote a payload.
func (r recorder) Finish(err error) {
	if err != nil {
		kind := errorType(err)
		r.span.SetAttributes(attribute.String("error.type", kind))
		r.span.SetStatus(codes.Error, kind)
	}
	r.span.End()
}

// traceCommands is the middleware that records one span for a command and all its retries.
func (t *tracer) traceCommands(next bus.Handler) bus.Handler {
	return func(ctx context.Context, c *bus.Command) (bus.Reply, error) {
		if !t.Enabled() || c.Deadline.Equal(instrument.SettleDeadline()) {
			return next(ctx, c)
		}
		ctx, span := t.Start(ctx, instrument.Op{Name: "daybook.command " + c.Type})
		if !span.Recording() {
			return next(ctx, c)
		}
		var failure error
		defer span.End(&failure)
		reply, err := next(ctx, c)
		outcome := commandOutcome(reply, err)
		if outcome == "failed" {
			failure = err
		}
		span.Set(slog.String("daybook.command.type", c.Type), slog.String("daybook.command.id", c.ID.String()),
			slog.String("daybook.command.target", c.Target), slog.String("daybook.command.outcome", outcome),
			slog.Int("daybook.command.attempts", reply.Attempts), slog.String("daybook.command.refusal", reply.Code),
			slog.String("messaging.message.conversation_id", eventstore.MetadataFrom(ctx).CorrelationID))
		return reply, err
	}
}
