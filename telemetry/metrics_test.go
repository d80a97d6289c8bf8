package telemetry

import (
	"context"
	"os"
	"regexp"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/metric/noop"
	sdk "go.opentelemetry.io/otel/sdk/metric"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/app/instrument/attach"
	"github.com/daybook-go/daybook/internal/ops/overview"
)

func TestMeasuringACommandAllocatesNothing(t *testing.T) {
	m := newWorkMetrics(&instruments{meter: noop.Meter{}}, attach.App{})
	handler := m.measureCommands(func(context.Context, *bus.Command) (bus.Reply, error) {
		m.ObserveLoad(eventstore.LoadObservation{Category: "order"})
		m.ObserveAppend(eventstore.AppendObservation{Events: 1})
		return bus.Reply{Attempts: 2}, nil
	})
	command := &bus.Command{Type: "order.place", Payload: 1}
	if n := testing.AllocsPerRun(100, func() { _, _ = handler(t.Context(), command) }); n != 0 {
		t.Errorf("%v allocations outside the SDK, want 0", n)
	}
}

func TestLabelSetsAreBounded(t *testing.T) {
	cache := new(instruments).labels([]attribute.Key{"name", "outcome"})
	for i := range 2 * maxLabelSets {
		cache.get(labelValues{strconv.Itoa(i), "failed"})
	}
	if _, ok := cache.sets[labelValues{otherLabel, "failed"}]; !ok || len(cache.sets) != maxLabelSets+1 {
		t.Errorf("%d sets (overflow set: %t), want %d and one that keeps the outcome", len(cache.sets), ok, maxLabelSets)
	}
}

func TestGaugesOfAReading(t *testing.T) {
	backlog := func(n int64) overview.Backlog { return overview.Backlog{Count: n, Age: time.Duration(n) * time.Minute} }
	reading := overview.Reading{
		Log: overview.Log{Stall: time.Second}, Outbox: backlog(4), OverdueTimers: backlog(5), Schedules: overview.Schedules{Late: backlog(6), Failed: 2},
		Erasures: backlog(7),
		Consumers: []overview.Consumer{
			{Name: "orders", Version: 1, Kind: "projection", Role: "retired", State: overview.Retired, Lag: backlog(9), DeadLetters: backlog(9), Retrying: 9, Ahead: true},
			{Name: "orders", Version: 2, Kind: "projection", Role: "active", State: overview.Running, Lag: backlog(1), DeadLetters: backlog(2), Retrying: 4, Ahead: true, Progress: .9},
			{Name: "orders", Version: 2, Kind: "projection", Role: "building", Shadow: true, State: overview.Rebuilding, Lag: backlog(8), DeadLetters: backlog(1), Progress: .2},
			{Name: "billing", Version: 1, Kind: "inbox", State: overview.Running, LagUnknown: true},
			{Name: "commands", Version: 1, Kind: "dispatcher", State: overview.NoWorker, NoWorkerFor: 7 * time.Second},
		},
	}
	g, got := newStateGauges(&instruments{meter: sdk.NewMeterProvider().Meter(scope)}), map[gauge][]float64{}
	g.report(func(g gauge, value float64, _ ...attribute.KeyValue) { got[g] = append(got[g], value) }, reading)
	want := func(g gauge, values ...float64) {
		t.Helper()
		slices.Sort(got[g])
		if diff := cmp.Diff(values, got[g]); diff != "" {
			t.Errorf("values (-want +got):\n%s", diff)
		}
	}
	want(g.stall, 1)
	want(g.ahead, 1)
	want(g.projectionLag, 60)
	want(g.lagEvents, 1)
	want(g.progress, .2, .9)
	want(g.consumerLag, 7)
	want(g.deadLetters, 0, 0, 3)
	want(g.deadLetterAge, 0, 0, 120)
	want(g.outbox, 4)
	want(g.outboxAge, 240)
	want(g.timerAge, 300)
	want(g.scheduleAge, 360)
	want(g.failedSchedules, 2)
	want(g.erasureAge, 420)
	want(g.retrying, 0, 0, 4)
}

func TestGaugesOutlastFailedReadings(t *testing.T) {
	c := newCollector(&instruments{meter: sdk.NewMeterProvider().Meter(scope)}, attach.App{})
	stuck := overview.Reading{
		Consumers: []overview.Consumer{{Name: "commands", State: overview.NoWorker, NoWorkerFor: time.Second}},
		Problems:  []overview.Problem{{Kind: overview.WorkerMissing, Severity: overview.Critical}},
	}
	for i, step := range []struct {
		reading overview.Reading
		err     error
		after   time.Duration
		want    float64
	}{
		{stuck, nil, 0, 1},
		{overview.Reading{}, context.DeadlineExceeded, holdTime, 1},
		{overview.Reading{}, context.DeadlineExceeded, holdTime + 1, 0},
		{stuck, nil, time.Hour, 1},
		{overview.Reading{}, nil, time.Hour, 0},
	} {
		got := map[gauge]float64{}
		c.observe(func(g gauge, value float64, _ ...attribute.KeyValue) { got[g] += value }, step.reading, step.err, time.Unix(0, 0).Add(step.after))
		if got[c.state.consumerLag] != step.want || got[c.state.problems] != step.want {
			t.Errorf("step %d: got lag %v and %v problems, want %v of each", i, got[c.state.consumerLag], got[c.state.problems], step.want)
		}
	}
}

func TestEveryKindOfProblemHasAnAlert(t *testing.T) {
	rules, err := os.ReadFile("alerts.yaml")
	if err != nil {
		t.Fatal(err)
	}
	ownRule := map[overview.Kind]string{
		overview.CheckpointAhead: "CheckpointAheadOfHead", overview.SafeHeadStalled: "SafeHeadStalled", overview.ConsumerStopped: "ProjectionFailed",
		overview.WorkerMissing: "ConsumerDown", overview.OutboxStale: "OutboxStale", overview.TimersOverdue: "TimersOverdue",
		overview.SagaStuck: "SagasStuck", overview.DeadLetters: "DeadLettersWaiting", overview.ScheduleLate: "SchedulesLate",
		overview.ScheduleFailed: "ScheduleFailed", overview.ErasurePending: "ErasureOverdue", overview.Unreadable: "CollectorAbsent",
	}
	for _, kind := range overview.Kinds() {
		if kind == overview.CommandsLimited { // it never needs attention
			continue
		}
		pattern := `daybook_problem_kind=~?"(\w+\|)*` + string(kind) + `[|"]`
		if name, ok := ownRule[kind]; ok {
			pattern = "alert: Daybook" + name + "\n"
		}
		if !regexp.MustCompile(pattern).Match(rules) {
			t.Errorf("alerts.yaml has no rule for problems of the kind %s", kind)
		}
	}
}

func TestSuspicionsReachOnlyTheAlertsThatAskForThem(t *testing.T) {
	g := newStateGauges(&instruments{meter: sdk.NewMeterProvider().Meter(scope)})
	for kind, want := range map[overview.Kind]float64{overview.Findings: 0, overview.Lagging: 0, overview.NotSucceeding: 0, overview.NotCompleting: 1, overview.ProcessFailing: 1} {
		got := map[gauge]float64{}
		reading := overview.Reading{Problems: []overview.Problem{{Kind: kind, Severity: overview.Info, Suspicion: true}}}
		g.report(func(g gauge, value float64, _ ...attribute.KeyValue) { got[g] += value }, reading)
		if got[g.problems] != want || got[g.suspicions] != 1 {
			t.Errorf("%s: got %v problems and %v suspicions, want %v and 1", kind, got[g.problems], got[g.suspicions], want)
		}
	}
}
