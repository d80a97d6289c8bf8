package telemetry

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/metric"

	"github.com/daybook-go/daybook/internal/app/instrument/attach"
	"github.com/daybook-go/daybook/internal/ops/overview"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/saga/admin"
)

// collectTimeout is half of Prometheus's default scrape timeout, so counters still arrive while the database hangs.
const collectTimeout = 5 * time.Second

// holdTime is how long a gauge keeps its last value while it cannot be read. A gap would restart the waiting period of
// an alert. The time exceeds that of DaybookCollectorAbsent, which therefore fires before the gauge disappears.
const holdTime = 3 * time.Minute

// collector reads the gauges from the database whenever the SDK collects.
// Every process collects, so a dead worker is reported as long as any process survives.
type collector struct {
	*instruments
	app     attach.App
	up      gauge
	state   stateGauges
	failing atomic.Bool
	monitor overview.Monitor

	mu      sync.Mutex
	samples map[seriesKey]sample
}

type seriesKey struct {
	gauge  gauge
	labels attribute.Distinct
}

type sample struct {
	value  float64
	labels []attribute.KeyValue
	readAt time.Time
}

func newCollector(in *instruments, app attach.App) *collector {
	up := in.gauge("collector.up", "{collector}", "1 if all other gauges were read from the database, 0 if some are absent or up to three minutes old.")
	return &collector{instruments: in, app: app, up: up, state: newStateGauges(in), samples: map[seriesKey]sample{}}
}

// run reports the gauges until ctx ends.
func (c *collector) run(ctx context.Context, db *pgxpool.Pool) error {
	registration, err := c.meter.RegisterCallback(func(collection context.Context, o metric.Observer) error {
		collection, cancel := c.app.Latency.WithTimeout(collection, collectTimeout)
		defer cancel()
		defer context.AfterFunc(ctx, cancel)()
		err := c.collect(collection, db, func(g gauge, value float64, attrs ...attribute.KeyValue) {
			o.ObserveFloat64(g, value, metric.WithAttributes(append(attrs, c.schema)...))
		})
		if wasFailing := c.failing.Swap(err != nil); err != nil && !wasFailing && ctx.Err() == nil {
			c.app.Logger.Warn("telemetry: reading the gauges failed", "error", err)
		}
		return nil // an error could make the reader drop the application's other metrics
	}, c.gauges...)
	if err != nil {
		return fmt.Errorf("telemetry: register the gauges: %w", err)
	}
	<-ctx.Done()
	return registration.Unregister()
}

func (c *collector) collect(ctx context.Context, db *pgxpool.Pool, set setGauge) error {
	reading, err := c.monitor.ReadParts(ctx, db, c.app.Schema)
	set(c.up, oneIf(err == nil))
	c.observe(set, reading, err, time.Now())
	return err
}

// observe reports the gauges of a reading. After an error, it fills the gaps with recent values, unless a table is gone.
func (c *collector) observe(set setGauge, reading overview.Reading, err error, now time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	maps.DeleteFunc(c.samples, func(_ seriesKey, s sample) bool {
		return err == nil || pgsql.IsMissing(err) || now.Sub(s.readAt) > holdTime
	})
	c.state.report(func(g gauge, value float64, labels ...attribute.KeyValue) {
		labels = slices.Clip(slices.Clone(labels))
		all := attribute.NewSet(labels...)
		key := seriesKey{g, all.Equivalent()}
		// A problem that was not found may be in an unread part.
		if _, held := c.samples[key]; !held || g != c.state.problems && g != c.state.suspicions || value > 0 {
			c.samples[key] = sample{value, labels, now}
		}
	}, reading)
	for key, s := range c.samples {
		set(key.gauge, s.value, s.labels...)
	}
}

// Every state and reason has a series, at 0 unless it applies. A backend that receives pushed metrics would keep the last
// value of a series that disappears.
var (
	consumerStates   = []overview.State{overview.Running, overview.Failing, overview.NoWorker, overview.Paused, overview.Stopped, overview.Retired}
	projectionStates = append([]overview.State{overview.Rebuilding, overview.Ready, overview.Waiting, overview.Blocked, overview.Outgoing}, consumerStates...)
	mirrorStates     = []overview.State{overview.Running, overview.Failing, overview.NoWorker, overview.Stopped}
	stuckReasons     = []string{
		admin.ReasonDeadLetter, admin.ReasonCompensationFailed, admin.ReasonReplyOverdue,
		admin.ReasonTimerOverdue, admin.ReasonOutboxBlocked, admin.ReasonHandlerMissing,
	}
)

type setGauge func(g gauge, value float64, attrs ...attribute.KeyValue)

// stateGauges describe the whole store, so all of its processes report the same values.
type stateGauges struct {
	problems, suspicions, stall, ahead                  gauge
	projectionState, projectionLag, lagEvents, progress gauge
	consumerState, consumerLag                          gauge
	outbox, outboxAge, deadLetters, deadLetterAge       gauge
	sagas, stuck, timerAge, scheduleAge                 gauge
	retrying, failedSchedules, erasureAge               gauge
	waiting, waitingAge                                 gauge
	mirrorPending, mirrorFailed, mirrorAge, mirrorState gauge
}

func newStateGauges(in *instruments) stateGauges {
	const lag = "Age of the oldest unprocessed event, or the time without a worker if that is longer."
	return stateGauges{
		problems:        in.gauge("problems", "{problem}", "Problems that daybook status reports, by kind and severity."),
		suspicions:      in.gauge("suspicions", "{problem}", "Suspicions that daybook status reports, by kind."),
		stall:           in.gauge("eventstore.safe_head.stall", "s", "How long an open transaction has hidden events from consumers or, if it blocks appends, has been open."),
		ahead:           in.gauge("checkpoint.ahead", "{consumer}", "Consumers whose checkpoint is beyond the end of the log."),
		projectionState: in.gauge("projection.state", "{projection}", "1 for the current state of a projection version."),
		projectionLag:   in.gauge("projection.lag", "s", lag),
		lagEvents:       in.gauge("projection.lag_events", "{event}", "Events that the active version has not passed; estimated above 10,000."),
		progress:        in.gauge("projection.rebuild.progress", "1", "Share of the log that a projection version has passed."),
		consumerState:   in.gauge("consumer.state", "{consumer}", "1 for the current state of a saga, relay, dispatcher or inbox."),
		consumerLag:     in.gauge("consumer.lag", "s", lag),
		waiting:         in.gauge("command.waiting", "{command}", "Queued commands that have had to wait, by reason; estimated above 10,000."),
		waitingAge:      in.gauge("command.waiting.age", "s", "Age of the oldest of those commands."),
		outbox:          in.gauge("outbox.pending", "{message}", "Messages that the relay has not passed, including commands and saga replies."),
		outboxAge:       in.gauge("outbox.oldest.age", "s", "Age of the oldest unpublished message."),
		deadLetters:     in.gauge("deadletter.count", "{message}", "Dead letters that wait for an operator."),
		deadLetterAge:   in.gauge("deadletter.oldest.age", "s", "Age of the oldest dead letter."),
		sagas:           in.gauge("saga.count", "{saga}", "Unfinished saga instances, up to 10,000."),
		stuck:           in.gauge("saga.stuck", "{saga}", "Stuck saga instances; a lower bound above 20."),
		timerAge:        in.gauge("timer.oldest.overdue", "s", "Delay of the most overdue saga timer; 0 below 30 s."),
		scheduleAge:     in.gauge("schedule.oldest.overdue", "s", "Delay of the most overdue schedule."),
		failedSchedules: in.gauge("schedule.failed", "{schedule}", "Schedules whose last firing failed."),
		retrying:        in.gauge("deadletter.retrying", "{message}", "Failed messages that block their keys and are still retried."),
		erasureAge:      in.gauge("erasure.oldest.age", "s", "Age of the oldest unfinished erasure."),
		mirrorState:     in.gauge("mirror.state", "{mirror}", "1 for the current state of a mirror."),
		mirrorPending:   in.gauge("mirror.pending", "{row}", "Changed rows that a mirror has yet to send, up to 100,000."),
		mirrorFailed:    in.gauge("mirror.failed", "{row}", "Those of them that have failed alone."),
		mirrorAge:       in.gauge("mirror.oldest.age", "s", "Age of a mirror's oldest unsent change, or of its unfinished copy."),
	}
}

func (g *stateGauges) report(set setGauge, r overview.Reading) {
	g.reportProblems(set, r.AllAttention(), r.Suspicions())
	if r.Has(overview.PartLog) {
		set(g.stall, r.Log.Stall.Seconds())
	}
	if r.Has(overview.PartSchedules) {
		set(g.scheduleAge, r.Schedules.Late.Age.Seconds())
		set(g.failedSchedules, float64(r.Schedules.Failed))
	}
	if r.Has(overview.PartErasures) {
		set(g.erasureAge, r.Erasures.Age.Seconds())
	}
	for _, m := range r.Mirrors {
		g.reportMirror(set, m)
	}
	if r.Has(overview.PartSagas) {
		set(g.timerAge, r.OverdueTimers.Age.Seconds())
		for _, s := range r.Sagas {
			g.reportSaga(set, s)
		}
	}
	if !r.Has(overview.PartConsumers) {
		return
	}
	if r.Has(overview.PartCommands) {
		g.reportWaiting(set, r)
	}
	set(g.outbox, float64(r.Outbox.Count))
	set(g.outboxAge, r.Outbox.Age.Seconds())
	var ahead float64
	for _, c := range r.Consumers {
		ahead += oneIf(c.Ahead && c.InService())
		if c.Kind.IsProjection() {
			g.reportProjection(set, c)
		} else {
			g.reportConsumer(set, c)
		}
	}
	set(g.ahead, ahead)
	g.reportDeadLetters(set, r.Consumers)
}

func (g *stateGauges) reportProblems(set setGauge, problems, suspicions []overview.Problem) {
	for _, kind := range overview.Kinds() {
		ofKind := attribute.String("daybook.problem.kind", string(kind))
		var suspected float64
		for _, p := range suspicions {
			suspected += oneIf(p.Kind == kind)
		}
		set(g.suspicions, suspected, ofKind)
		for _, severity := range []overview.Severity{overview.Warning, overview.Critical} {
			var n float64
			for _, p := range problems {
				n += oneIf(p.Kind == kind && p.Severity == severity)
			}
			if severity == overview.Warning && kind.GaugedAsWarning() { // the alerts that name the kind read this series
				n += suspected
			}
			set(g.problems, n, ofKind, attribute.String("daybook.problem.severity", string(severity)))
		}
	}
}

func (g *stateGauges) reportProjection(set setGauge, c overview.Consumer) {
	role := cmp.Or(c.Role, "active")
	if c.Shadow {
		role = "shadow"
	}
	name := projectionLabel.String(c.Name)
	build := []attribute.KeyValue{name, attribute.Int("daybook.projection.version", c.Version), attribute.String("daybook.projection.role", role)}
	for _, state := range projectionStates {
		set(g.projectionState, oneIf(state == c.State), append(build, stateLabel("daybook.projection.state", state))...)
	}
	if c.InService() {
		set(g.progress, c.Progress, build...)
	}
	if role != "active" {
		return
	}
	set(g.projectionLag, lagSeconds(c), name)
	if c.Lag.Count > 0 || c.State != overview.NoWorker {
		set(g.lagEvents, float64(c.Lag.Count), name)
	}
}

func (g *stateGauges) reportConsumer(set setGauge, c overview.Consumer) {
	consumer := []attribute.KeyValue{
		attribute.String("daybook.consumer.name", c.Name), attribute.Int("daybook.consumer.version", c.Version), attribute.String("daybook.consumer.kind", string(c.Kind)),
	}
	for _, state := range consumerStates {
		set(g.consumerState, oneIf(state == c.State), append(consumer, stateLabel("daybook.consumer.state", state))...)
	}
	if c.InService() && !c.LagUnknown {
		set(g.consumerLag, lagSeconds(c), consumer...)
	}
}

func (g *stateGauges) reportMirror(set setGauge, m overview.Mirror) {
	name := attribute.String("daybook.mirror.name", m.Name)
	for _, state := range mirrorStates {
		set(g.mirrorState, oneIf(state == m.State), name, stateLabel("daybook.mirror.state", state))
	}
	set(g.mirrorPending, float64(m.Waiting), name)
	set(g.mirrorFailed, float64(m.Failed), name)
	set(g.mirrorAge, max(m.Age, m.CopyAge).Seconds(), name)
}

func (g *stateGauges) reportWaiting(set setGauge, r overview.Reading) {
	for _, cause := range overview.WaitCauses {
		reason := attribute.String("daybook.command.wait.reason", string(cause))
		set(g.waiting, float64(r.WaitingCommands[cause].Count), reason)
		set(g.waitingAge, r.WaitingCommands[cause].Age.Seconds(), reason)
	}
}

// reportDeadLetters reports the dead letters of each consumer, summed over its versions.
func (g *stateGauges) reportDeadLetters(set setGauge, consumers []overview.Consumer) {
	totals, retrying := map[string]overview.Backlog{}, map[string]int64{}
	for _, c := range consumers {
		if sum := totals[c.Name]; c.InService() {
			totals[c.Name] = overview.Backlog{Count: sum.Count + c.DeadLetters.Count, Age: max(sum.Age, c.DeadLetters.Age)}
			retrying[c.Name] += c.Retrying
		}
	}
	for name, total := range totals {
		handler := attribute.String("daybook.handler.name", name)
		set(g.deadLetters, float64(total.Count), handler)
		set(g.deadLetterAge, total.Age.Seconds(), handler)
		set(g.retrying, float64(retrying[name]), handler)
	}
}

func (g *stateGauges) reportSaga(set setGauge, s overview.Saga) {
	name := attribute.String("daybook.saga.type", s.Saga)
	set(g.sagas, float64(s.Running), name, attribute.String("daybook.saga.state", "running"))
	set(g.sagas, float64(s.Compensating), name, attribute.String("daybook.saga.state", "compensating"))
	for _, reason := range stuckReasons {
		set(g.stuck, float64(s.StuckBy[reason]), name, attribute.String("daybook.saga.stuck.reason", reason))
	}
}

// lagSeconds returns a consumer's lag. Without a worker, the lag grows even if the store is idle.
func lagSeconds(c overview.Consumer) float64 {
	if c.State == overview.NoWorker {
		return max(c.Lag.Age, c.NoWorkerFor, time.Millisecond).Seconds()
	}
	return c.UnintendedLag().Age.Seconds()
}

func stateLabel(key attribute.Key, state overview.State) attribute.KeyValue {
	return key.String(strings.ReplaceAll(string(state), " ", "_"))
}

func oneIf(condition bool) float64 {
	if condition {
		return 1
	}
	return 0
}
