package sagatest

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"

	gocmp "github.com/google/go-cmp/cmp"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/flow"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/saga"
)

// World is the database and store of one run of [CrashEverywhere]. Each run has its own.
type World struct {
	Pool  *pgxpool.Pool
	Store *postgres.Store
}

// Crashes describes the scenario of [CrashEverywhere]: how to start one saga instance, and the real handlers of its
// commands. Bus and Start are required.
type Crashes struct {
	// Bus returns a bus with the handlers of all the saga's commands. Pass middleware to bus.New first, followed by
	// [bus.Idempotent] with w.Store and any middleware of your own. CrashEverywhere adds the functions of [saga.Call].
	Bus func(w World, middleware ...bus.Middleware) *bus.Bus
	// Define, if set, returns the definition for one run. Use it to bind the functions of a [saga.Call] to a fake
	// provider of that run alone, because runs are concurrent. Its name must be that of the definition under test.
	Define func(w World) saga.Definition
	// Start appends the events that start the instance, and any data that must exist before them.
	Start func(ctx context.Context, w World) error
	// Effects returns the effects of the saga's commands as lines of text, in any order. Every run must produce the
	// same lines. By default there is one line per event in the log, with its stream, type and payload. Set Effects to include
	// the effects of a [saga.Call].
	Effects func(ctx context.Context, w World) ([]string, error)
	// Check, if set, verifies your invariants, such as account totals, at the end of each run. It is also called for
	// runs in which a deadline expired, whose effects may differ.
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
//
// If the saga has local steps (saga.Config.LocalBudget) or calls, the crashes and redeliveries are repeated with the
// shorter paths that these take in an App.
//
// The instance must always end, in the same state and with the same effects as without faults. The exception is an
// expired deadline: unless the step is retried, the instance may be compensated instead, and every executed command
// must then have been undone.
//
// By default, a tenth of the crash points are tested, and all commands are duplicated in a single run. With FULL=1 in
// the environment, every crash point is tested, and the commands of each step are also duplicated in a run of their
// own.
//
// The definition must be deterministic. So must the handlers, apart from the effects of a repeated command.
func CrashEverywhere(t *testing.T, def saga.Definition, s Crashes) {
	t.Helper()
	if s.Bus == nil || s.Start == nil {
		t.Fatal("sagatest: CrashEverywhere: Crashes.Bus or Crashes.Start is nil: set both")
	}
	if err := def.Validate(); err != nil {
		t.Fatalf("sagatest: invalid definition:\n%v", err)
	}
	baseline := newCrashRun(t, def, s, disturbance{name: baselineName})
	want := baseline.run()
	if t.Failed() {
		return
	}
	t.Logf("without faults the saga is %s, with %d effects and %d crash points", want.state, len(want.effects), baseline.totalVisits())

	all := disturbances(baseline)
	local := newCrashRun(t, def, s, disturbance{name: baselineName, local: true})
	parts, _ := local.def.Parts() // the definition is valid
	if local.run().checkAgainst(t, want, false); local.localSteps.Load() > 0 || len(parts.Calls) > 0 {
		for _, d := range disturbances(local) {
			if d.slowStep+d.lateStep+d.duplicateStep == "" { // those faults need the step's command in the outbox
				d.name, d.local = "local steps, "+d.name, true
				all = append(all, d)
			}
		}
	}
	for _, d := range all {
		t.Run(d.name, func(t *testing.T) {
			t.Parallel()
			got := newCrashRun(t, def, s, d).run()
			got.checkAgainst(t, want, d.lateStep != "")
		})
	}
}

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
	for _, step := range baseline.startedSteps() {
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
	type crashPoint struct {
		name  string
		visit int
	}
	var points []crashPoint
	for point, visits := range baseline.visits() {
		for visit := 1; visit <= visits; visit++ {
			points = append(points, crashPoint{point, visit})
		}
	}
	slices.SortFunc(points, func(a, b crashPoint) int { return strings.Compare(fmt.Sprint(a), fmt.Sprint(b)) })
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

type result struct {
	state     State
	effects   []string
	notUndone []string // steps that were executed and not undone
}

// checkAgainst compares a run with the run without faults. If a step was late, a complete compensation is acceptable
// too.
func (got result) checkAgainst(t *testing.T, want result, late bool) {
	t.Helper()
	if t.Failed() {
		return
	}
	if late && got.state == flow.Compensated {
		if len(got.notUndone) > 0 {
			t.Errorf("the saga is compensated, but these steps were not undone: %s", strings.Join(got.notUndone, ", "))
		}
		return
	}
	if got.state != want.state {
		t.Errorf("got state %s, want %s as in the run without faults", got.state, want.state)
	}
	if diff := gocmp.Diff(want.effects, got.effects); diff != "" {
		t.Errorf("effects differ from the run without faults (-want +got):\n%s", diff)
	}
}
