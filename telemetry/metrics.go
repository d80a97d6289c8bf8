package telemetry

import (
	"context"
	"errors"
	"path"
	"slices"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/metric"
	"go.opentelemetry.io/otel/metric/noop"

	"github.com/daybook-go/daybook/aggregate/admission"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/app/instrument"
	"github.com/daybook-go/daybook/internal/app/instrument/attach"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/stage"
	"github.com/daybook-go/daybook/internal/command/conduct"
)

const (
	commandLabel    attribute.Key = "daybook.command.type"
	projectionLabel attribute.Key = "daybook.projection.name"
	errorLabel      attribute.Key = "error.type"
)

var shedReasons = map[admission.Reason]string{
	admission.QueueFull:     "queue_full",
	admission.Displaced:     "displaced",
	admission.OverShare:     "over_share",
	admission.WaitedTooLong: "waited_too_long",
	admission.Stale:         "deadline",
}

func addMetrics(parts *attach.Parts, provider metric.MeterProvider, app attach.App) error {
	switch provider.(type) {
	case noop.MeterProvider:
		return nil
	case nil:
		provider = otel.GetMeterProvider()
	}
	store := path.Join(app.Shard, app.Schema) // the alert rules and the dashboard tell stores apart by this one label
	in := &instruments{meter: provider.Meter(scope), schema: attribute.String("daybook.schema", store)}
	work, state := newWorkMetrics(in, app), newCollector(in, app)
	parts.Observer = work
	parts.ObserveQueueFailure = work.ObserveQueueFailure
	parts.Middleware = append(parts.Middleware, conduct.Declare(conduct.Passive, work.measureCommands))
	parts.Run = func(ctx context.Context, db *pgxpool.Pool) error {
		work.startCounters()
		return state.run(ctx, db)
	}
	return in.err
}

// workMetrics counts and times the work of this process.
type workMetrics struct {
	eventstore.NopObserver
	commandTypes, projections func() []string

	commands, appends, loads, batches, waits histogram
	retries, shed, appended, processed, sent counter
	queueFailures                            counter
}

func newWorkMetrics(in *instruments, app attach.App) *workMetrics {
	return &workMetrics{
		commandTypes: app.Commands, projections: sync.OnceValue(app.Projections),

		commands: in.histogram("command.duration", "Duration of a command, including its retries.", commandLabel, "daybook.command.outcome", errorLabel),
		appends:  in.histogram("eventstore.append.duration", "Duration of an append.", errorLabel),
		loads:    in.histogram("eventstore.load.duration", "Time to load an aggregate.", "daybook.stream.category"),
		batches:  in.histogram("projection.batch.duration", "Time to apply a batch of events.", projectionLabel, errorLabel),
		waits:    in.histogram("projection.wait.duration", "Time that a read waited for its token.", projectionLabel, "daybook.wait.outcome"),

		retries:   in.counter("command.retries", "{retry}", "Decisions that ran again, usually after a conflict.", commandLabel),
		shed:      in.counter("command.shed.commands", "{command}", "Requests rejected by load shedding.", "daybook.shed.reason"),
		appended:  in.counter("eventstore.appended.events", "{event}", "Events appended."),
		processed: in.counter("projection.processed.events", "{event}", "Events in committed batches, including rebuilds and blocked events.", projectionLabel),
		sent:      in.counter("outbox.published.messages", "{message}", "Messages that the broker accepted from the relay."),

		queueFailures: in.counter("command.queue.failures", "{command}", "Queued commands that failed and are not retried.", commandLabel),
	}
}

// startCounters creates the known series at 0, because Prometheus computes no increase for a first sample.
func (m *workMetrics) startCounters() {
	m.appended.add(0, "")
	m.sent.add(0, "")
	m.queueFailures.add(0, otherLabel)
	for _, reason := range shedReasons {
		m.shed.add(0, reason)
	}
	for _, name := range m.commandTypes() {
		m.retries.add(0, name)
		m.queueFailures.add(0, name)
	}
	for _, name := range m.projections() {
		m.processed.add(0, name)
	}
}

func (m *workMetrics) measureCommands(next bus.Handler) bus.Handler {
	return func(ctx context.Context, c *bus.Command) (bus.Reply, error) {
		if c.Deadline.Equal(instrument.SettleDeadline()) {
			return next(ctx, c)
		}
		name, start := c.Type, time.Now()
		if c.Payload == nil && !slices.Contains(m.commandTypes(), name) { // Bus.End accepts any name
			name = otherLabel
		}
		reply, err := next(ctx, c)
		if errors.Is(err, stage.ErrDeferred) { // the command is measured when a dispatcher executes it
			return reply, err
		}
		m.commands.record(ctx, time.Since(start), labelValues{name, commandOutcome(reply, err), errorType(err)})
		if reply.Attempts > 1 {
			m.retries.add(reply.Attempts-1, name)
		}
		return reply, err
	}
}

func (m *workMetrics) ObserveQueueFailure(name string) {
	if !slices.Contains(m.commandTypes(), name) {
		name = otherLabel
	}
	m.queueFailures.add(1, name)
}

func (m *workMetrics) ObserveAdmission(o eventstore.AdmissionObservation) {
	if overloaded, ok := errors.AsType[*admission.OverloadedError](o.Err); ok {
		m.shed.add(1, shedReasons[overloaded.Reason])
	}
}

func (m *workMetrics) ObserveAppend(o eventstore.AppendObservation) {
	m.appends.record(context.Background(), o.Duration, labelValues{errorType(o.Err)})
	if o.Err == nil {
		m.appended.add(o.Events, "")
	}
}

func (m *workMetrics) ObserveLoad(o eventstore.LoadObservation) {
	m.loads.record(context.Background(), o.Duration, labelValues{o.Category})
}

func (m *workMetrics) ObserveBatch(o eventstore.BatchObservation) {
	if o.Events == 0 && o.Err == nil || !slices.Contains(m.projections(), o.Consumer) {
		return
	}
	m.batches.record(context.Background(), o.Duration, labelValues{o.Consumer, errorType(o.Err)})
	if o.Err == nil {
		m.processed.add(o.Events, o.Consumer)
	}
}

func (m *workMetrics) ObserveWait(o eventstore.WaitObservation) {
	outcome := "failed"
	switch {
	case o.Err == nil:
		outcome = "satisfied"
	case errors.Is(o.Err, context.DeadlineExceeded):
		outcome = "timeout"
	case errors.Is(o.Err, context.Canceled):
		outcome = "canceled"
	}
	for _, name := range o.Consumers {
		m.waits.record(context.Background(), o.Duration, labelValues{name, outcome})
	}
}

func (m *workMetrics) ObservePublish(o eventstore.PublishObservation) { m.sent.add(o.Messages, "") }

// commandOutcome returns "accepted", "duplicate", "rejected" or "failed". A rejection is a business result, not a
// failure.
func commandOutcome(reply bus.Reply, err error) string {
	switch state := bus.StateOf(reply, err); {
	case state == bus.OperationDone && reply.Repeated, errors.Is(err, eventstore.ErrInProgress):
		return "duplicate"
	case state == bus.OperationDone:
		return "accepted"
	case state == bus.OperationRefused:
		return "rejected"
	}
	return "failed"
}

// errorTypes are tried in order.
var errorTypes = []struct {
	err  error
	name string
}{
	{instrument.ErrPanic, "panic"},
	{eventstore.ErrUnconfirmed, "unconfirmed"},
	{eventstore.ErrConflict, "conflict"},
	{admission.ErrOverloaded, "overloaded"},
	{eventstore.ErrBusy, "busy"},
	{bus.ErrExpired, "expired"},
	{bus.ErrForbidden, "forbidden"},
	{bus.ErrInvalidCommand, "invalid"},
	{eventstore.ErrInvalid, "invalid"},
	{eventstore.ErrReusedKey, "reused_key"},
	{eventstore.ErrUnknownType, "unknown_type"},
	{eventstore.ErrTagsNotReady, "tags_not_ready"},
	{context.DeadlineExceeded, "timeout"},
	{context.Canceled, "canceled"},
}

// errorType returns the attribute error.type: one of a fixed set of names, or "" for nil.
func errorType(err error) (name string) {
	if err == nil {
		return ""
	}
	defer func() {
		if recover() != nil { // a handler may return a nil pointer whose Unwrap panics
			name = otherLabel
		}
	}()
	if _, ok := errors.AsType[*bus.PanicError](err); ok {
		return "panic"
	}
	for _, known := range errorTypes {
		if errors.Is(err, known.err) {
			return known.name
		}
	}
	if _, ok := errors.AsType[sqlError](err); ok {
		return "database"
	}
	return otherLabel
}

type sqlError interface {
	error
	SQLState() string
}
