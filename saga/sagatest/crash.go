package sagatest

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/saga"
)

// World is the database and store of one run of [CrashEverywhere]. Each run has its own.
type World struct {
	Pool  *pgxpool.Pool
	Store *postgres.Store
}

// Crashes describes the scenario of [CrashEverywhere]: how to start one saga instance, and the real handlers of its
// commands. Handlers and Start are required.
type Crashes struct {
	// Handlers registers the handlers of all the saga's commands on b, with repositories on w.Store. As in an App, b
	// validates, retries and deduplicates commands. CrashEverywhere adds the functions of [saga.Call].
	Handlers func(w World, b *bus.Bus)
	// Middleware is your App's Config.Middleware, if the commands need it.
	Middleware []bus.Middleware
	// Define, if set, returns the definition for one run. Use it to bind the functions of a [saga.Call] to a fake
	// provider of that run alone, because runs are concurrent. Its name must be that of the definition under test.
	Define func(w World) saga.Definition
	// Start appends the events that start the instance, and any data that must exist before them.
	Start func(ctx context.Context, w World) error
	// Answers holds, by the name of a [saga.Wait] step, a function that appends an event that ends the wait. It may be
	// called at any time after Start, and twice. A wait without one needs its event from Start or from a handler.
	// A wait of an item or child is named as in "accept:acme".
	Answers map[string]func(ctx context.Context, w World) error
	// Silent names the waits that nobody answers in time, in any run. The clock skips to their deadlines once all other
	// steps are at rest.
	Silent []string
	// Cancel, if set, appends an event of the saga's CancelOn. It may be called at any time after Start, and twice. If
	// your aggregate turns the request down and appends nothing, return its error marked with bus.Refuse.
	Cancel func(ctx context.Context, w World) error
	// Effects returns the effects of the saga's commands as lines of text, in any order. Every run must produce the
	// same lines. By default there is one line per event in the log, with its stream, type and payload. Set Effects to include
	// the effects of a [saga.Call].
	Effects func(ctx context.Context, w World) ([]string, error)
	// Check, if set, verifies your invariants, such as account totals, at the end of each run. It is also called for
	// runs with an expired deadline or a cancellation, whose effects may differ.
	Check func(ctx context.Context, w World, ended State) error
}

// State is the final state of an instance: "completed" or "compensated".
type State = flow.State

// CrashEverywhere runs a scenario on PostgreSQL, with a saga manager and a command dispatcher. It runs the scenario
// once without faults, and then once for each of these faults, as parallel subtests:
//
//   - The manager or the dispatcher is killed at one of its crash points.
//   - Each command, or each event, is delivered twice.
//   - The command of one step is delayed until another command has started.
//   - Events are processed before replies, or replies before events.
//   - The command of one step is executed after its deadline, or delivered after its compensation.
//   - All commands are delivered again after the instance has ended.
//   - Idempotency keys expire at once, or before commands are delivered again.
//   - The manager is killed while a [saga.Wait] or a [saga.Until] waits.
//   - The event of Crashes.Answers arrives before its step starts, twice, after the deadline, or never.
//   - Crashes.Cancel is called at the start, before and after each command, during each wait, and after the end.
//
// The clock skips the pause of a [saga.Until]. It does not skip the timers of a [saga.Flow], so keep those short.
//
// If the saga has local steps (saga.Config.LocalBudget) or calls, the crashes and redeliveries are repeated with the
// shorter paths that these take in an App.
//
// The instance must always end, in the same state and with the same effects as without faults. The exception is an
// expired deadline: unless the step is retried, the instance may be compensated instead, and every executed command
// must then have been undone. A cancelled [saga.Process] must be compensated in that way too, or else complete and
// execute its CancelRefused exactly once. An optional step or item that misses its deadline must have been undone too, and
// only Crashes.Check judges the other effects of that run.
//
// A child that is left out, for whatever reason, must have been undone. If a parent stops a running child, the effects
// depend on how far that child had come. They must then have been undone, but need not be the same. That also holds
// if a saga compensates before the command of a parallel step has started, because that command is then not executed.
//
// By default, a tenth of the crash points are tested, and all commands are duplicated in a single run. Of a step with
// Each, only the first and the last item get faults of their own, and cancellations surround at most five commands of
// one type. With FULL=1 in the environment, all are tested, and the commands of each step are also duplicated in a run
// of their own.
//
// The definition must be deterministic. So must the handlers, apart from the effects of a repeated command.
func CrashEverywhere(t *testing.T, def saga.Definition, s Crashes) {
	t.Helper()
	if s.Handlers == nil || s.Start == nil {
		t.Fatal("sagatest: CrashEverywhere: Crashes.Handlers or Crashes.Start is nil: set both")
	}
	if err := def.Validate(); err != nil {
		t.Fatalf("sagatest: invalid definition:\n%v", err)
	}
	want, all := planRuns(t, def, s)
	for _, d := range all {
		t.Run(d.name, func(t *testing.T) {
			t.Parallel()
			newCrashRun(t, def, s, d).run().checkAgainst(t, want, d)
		})
	}
}

// planRuns runs the scenario without faults. It returns the outcome, and the faults to test.
func planRuns(t testing.TB, def saga.Definition, s Crashes) (result, []disturbance) {
	t.Helper()
	baseline := newCrashRun(t, def, s, disturbance{name: baselineName})
	want := baseline.run()
	if t.Failed() {
		return want, nil
	}
	for _, f := range want.findings {
		t.Logf("sagatest: %s: %s", f.Cause, f.Remedy)
	}
	if s.Cancel == nil && slices.ContainsFunc(baseline.parts.Machine.(flow.Router).Routes(), cancels) {
		t.Log("the saga has CancelOn: set Crashes.Cancel to test cancellations")
	}
	if hasStoppedChild(want.progress) {
		t.Log("the saga stops a running child, so the effects of runs are not compared: set Crashes.Check to test them")
	}
	t.Logf("without faults the saga is %s, with %d effects and %d crash points", want.state, len(want.effects), baseline.totalVisits())

	all := slices.Concat(disturbances(baseline), waitDisturbances(baseline), cancellations(baseline))
	local := newCrashRun(t, def, s, disturbance{name: baselineName, local: true})
	local.run().checkAgainst(t, want, local.fault)
	if local.localSteps.Load() == 0 && len(local.parts.Calls) == 0 {
		return want, all
	}
	faults := disturbances(local)
	if local.localSteps.Load() > 0 { // a local step must not overtake a cancellation
		faults = append(faults, cancellations(local)...)
	}
	for _, d := range faults {
		if d.slowStep+d.lateStep+d.duplicateStep == "" { // those faults need the step's command in the outbox
			d.name = "local steps, " + d.name
			d.local = true
			all = append(all, d)
		}
	}
	return want, all
}

func cancels(r flow.Route) bool { return r.Meaning == flow.Cancels }

const baselineName = "no faults"

// disturbance describes the faults that are injected into one run.
type disturbance struct {
	name             string
	local            bool           // turn local steps on, and hand the results of calls directly to the manager
	crashAt          map[string]int // by crash point, the visit at which the process is killed
	rewind           bool           // reset the saga's checkpoints at the crash, or at the end if there is no crash
	duplicateAll     bool           // send every command twice
	duplicateStep    string         // send this step's commands twice
	slowStep         string         // delay this step's command until another command has started
	lateStep         string         // execute this step's command after its deadline
	withhold         bool           // with lateStep: deliver the command only after the instance has ended
	redeliver        bool           // deliver all commands again at the end
	expireKeysAtEnd  bool           // expire the idempotency keys before that redelivery
	expireKeysAtOnce bool           // expire the idempotency keys after every command
	slowConsumer     string         // the consumer that waits for the other: eventsConsumer or repliesConsumer
	waitStep         string         // the Wait or Until to which waitFault applies
	waitFault        waitFault
	cancelAt         moment // call Crashes.Cancel at this moment
}

func (d disturbance) expiresDeadline() bool {
	return d.lateStep != "" || d.waitFault == answerLate || d.waitFault == answerNever
}

// moment is one visit to a crash point, counted from 1.
type moment struct {
	name  string
	visit int
}

// disturbances lists the faults to test, based on the steps and crash points that the run without faults reached.
func disturbances(baseline *crashRun) []disturbance {
	all := []disturbance{
		{name: "each command twice", duplicateAll: true},
		{name: "each event twice", rewind: true},
		{name: "all commands redelivered", redeliver: true},
		{name: "all commands redelivered, keys expired", redeliver: true, expireKeysAtEnd: true},
		{name: "keys expire at once", expireKeysAtOnce: true, redeliver: true},
		{name: "replies come before events", slowConsumer: eventsConsumer},
		{name: "events come before replies", slowConsumer: repliesConsumer},
	}
	for _, step := range sampleItems(baseline.startedSteps()) {
		all = append(all, disturbance{name: step + " is slow", slowStep: step})
		if testscale.Factor() >= 1 {
			all = append(all, disturbance{name: step + " twice", duplicateStep: step})
		}
		if !baseline.hasDeadline(step) {
			continue
		}
		all = append(all, disturbance{name: step + " is executed after its deadline", lateStep: step},
			disturbance{name: step + " is delivered after its undo", lateStep: step, withhold: true},
			disturbance{name: step + " is delivered after its undo, keys expired", lateStep: step, withhold: true, expireKeysAtEnd: true})
	}
	var points []moment
	for point, visits := range baseline.visits() {
		for visit := 1; visit <= visits; visit++ {
			points = append(points, moment{point, visit})
		}
	}
	slices.SortFunc(points, func(a, b moment) int { return strings.Compare(fmt.Sprint(a), fmt.Sprint(b)) })
	stride := max(1, len(points)/max(1, testscale.N(len(points)))) // sample the points evenly
	for n := 0; n < len(points); n += stride {
		p := points[n]
		name := fmt.Sprintf("killed at %s, visit %d", p.name, p.visit)
		all = append(all, disturbance{name: name, crashAt: map[string]int{p.name: p.visit}})
		if n%(3*stride) == 0 {
			all = append(all, disturbance{name: name + ", checkpoints reset", crashAt: map[string]int{p.name: p.visit}, rewind: true})
		}
	}
	return all
}

// sampleItems drops all but the first and the last item of each step with Each from sorted step names, unless the tests
// run at full size.
func sampleItems(steps []string) []string {
	if testscale.Factor() >= 1 {
		return steps
	}
	var sample []string
	for n, step := range steps {
		between := n > 0 && n+1 < len(steps) && declaredName(steps[n-1]) == declaredName(step) && declaredName(steps[n+1]) == declaredName(step)
		if !between {
			sample = append(sample, step)
		}
	}
	return sample
}

// declares reports whether a definition has a command or call in the given field of a step, or of the process if step is
// empty.
func declares(parts flow.Parts, step, field string) bool {
	return slices.ContainsFunc(parts.Sends, func(s flow.Send) bool { return s.Step == step && s.Field == field }) ||
		slices.ContainsFunc(parts.Calls, func(c flow.Call) bool { return c.Step == step && c.Field == field })
}
