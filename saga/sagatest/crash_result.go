package sagatest

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"

	gocmp "github.com/google/go-cmp/cmp"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/finding"
	"github.com/daybook-go/daybook/internal/privacy/personal"
	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/internal/worker/sagadrops"
	"github.com/daybook-go/daybook/outbox/commands"
	"github.com/daybook-go/daybook/saga/admin"
)

type result struct {
	state         State
	effects       []string
	notUndone     []string // steps that were executed and not undone
	timedOut      []string // optional steps that were left out at their deadline
	kept          []string // their commands, and those of children that were left out, that were executed and not undone
	progress      flow.Progress
	findings      []finding.Finding
	isProcess     bool
	overtaken     bool  // a command was not executed, because its step was over before it started
	cancelled     bool  // Crashes.Cancel has appended its event
	cancelRefused int64 // how often CancelRefused was executed, or without one, a request was noted as too late
}

// checkAgainst compares a run under the faults d with the run without faults. If a deadline expired or the instance was
// cancelled, a complete compensation is acceptable too. So is the absence of an optional step whose deadline expired.
func (got result) checkAgainst(t testing.TB, want result, d disturbance) {
	t.Helper()
	if t.Failed() || got.cancelled && !got.isProcess { // only Crashes.Check knows what a flow owes its canceller
		return
	}
	// How far a child has come when it is stopped is a matter of chance.
	raced := hasStoppedChild(got.progress) || hasStoppedChild(want.progress)
	if got.state == flow.Compensated && (got.cancelled || d.expiresDeadline() || raced && want.state == flow.Compensated) {
		got.checkUndone(t)
		if got.cancelRefused > want.cancelRefused {
			t.Error("the saga is compensated, but has also executed CancelRefused")
		}
		return
	}
	if len(got.kept) > 0 {
		t.Errorf("these steps were left out, but not undone: %s", strings.Join(got.kept, ", "))
	}
	leftOutLate := !slices.Equal(got.timedOut, want.timedOut) || inLeftOutChild(got.progress, d.lateStep+d.waitStep)
	if d.expiresDeadline() && leftOutLate { // only Crashes.Check knows what later steps do then
		return
	}
	if got.state != want.state {
		t.Errorf("got state %s, want %s as in the run without faults", got.state, want.state)
	}
	if got.cancelled {
		if got.cancelRefused != 1 {
			t.Errorf("the saga is %s despite a cancellation, and has executed CancelRefused %d times, want once: "+
				"check that CancelOn lists the event, with the instance's key", got.state, got.cancelRefused)
		}
		return
	}
	switch diff := gocmp.Diff(want.effects, got.effects); {
	case diff == "" || raced:
	case got.state == flow.Compensated && (want.overtaken || got.overtaken && !got.repeatsEffectOf(want)):
		t.Logf("the saga compensated before a parallel command had started, so the effects may differ: "+
			"set Crashes.Check to test them (-want +got):\n%s", diff)
		got.checkUndone(t)
	default:
		t.Errorf("effects differ from the run without faults (-want +got):\n%s", diff)
	}
}

// repeatsEffectOf reports whether got has an effect of want more often. A command that was not executed cannot explain that.
func (got result) repeatsEffectOf(want result) bool {
	return slices.ContainsFunc(subtract(got.effects, want.effects), func(extra string) bool { return slices.Contains(want.effects, extra) })
}

func (got result) checkUndone(t testing.TB) {
	t.Helper()
	if len(got.notUndone) > 0 {
		t.Errorf("the saga is compensated, but these steps were not undone: %s", strings.Join(got.notUndone, ", "))
	}
}

// readResult returns the outcome of an idle run, and calls Crashes.Check.
func (r *crashRun) readResult(ctx context.Context) (got result) {
	r.t.Helper()
	err := r.world.Pool.QueryRow(ctx, "SELECT state FROM daybook.sagas WHERE saga = $1 ORDER BY run DESC LIMIT 1", r.def.Name()).Scan(&got.state)
	r.must("read the state", err)
	if n := r.queryInt("SELECT count(*) FROM daybook.sagas"); n != 1 {
		r.t.Errorf("sagatest: got %d saga runs, want 1", n)
	}
	got.effects, err = r.effects(ctx)
	r.must("read the effects", err)
	got.effects = subtract(got.effects, r.secondAnswer)
	got.findings, err = sagadrops.Findings(ctx, r.world.Pool, "daybook")
	r.must("read the findings", err)
	got.isProcess = r.parts.Machine.Kind() == "process"
	got.progress = r.readProgress()
	got.timedOut = timedOutSteps(got.progress)
	hasUndo := func(step string) bool { return !got.isProcess || declares(r.parts, declaredName(step), "Undo") }
	got.notUndone = r.notUndone(ctx, hasUndo)
	if got.progress.Extra[flow.OptionalExtra] != "" {
		got.kept = r.notUndone(ctx, func(step string) bool {
			return slices.Contains(got.timedOut, step) || hasUndo(step) && inLeftOutChild(got.progress, step)
		})
	}
	got.overtaken = r.queryInt("SELECT count(*) FROM daybook.saga_commands WHERE direction = 'do' AND code = $1", commands.CodeSagaOver) > 0
	got.cancelled = r.cancelled.Load()
	got.cancelRefused = r.queryInt("SELECT count(*) FROM daybook.saga_commands WHERE step = $1 AND state = 'done'", flow.CancelRefusedStep)
	if !declares(r.parts, "", "CancelRefused") {
		got.cancelRefused = r.queryInt("SELECT count(*) FROM daybook.saga_history WHERE step = $1", flow.CancelRefusedStep)
	}
	if r.scenario.Check != nil {
		if err := r.scenario.Check(ctx, r.world, got.state); err != nil {
			r.t.Errorf("sagatest: Check: %v\n%s", err, r.report())
		}
	}
	return got
}

// notUndone lists the commands that were executed, and need an undo that was not.
func (r *crashRun) notUndone(ctx context.Context, needsUndo func(step string) bool) (commands []string) {
	r.t.Helper()
	// A step whose command was executed but whose answer was a refusal has nothing to undo.
	rows, _ := r.world.Pool.Query(ctx, `SELECT step, intent FROM daybook.saga_commands d WHERE direction = 'do' AND state = 'done'
		AND NOT EXISTS (SELECT FROM daybook.saga_commands u WHERE u.undoes = d.command AND u.state = 'done')
		AND NOT EXISTS (SELECT FROM daybook.saga_history h WHERE h.kind = 'refused' AND h.step = d.step)
		ORDER BY step, intent`)
	var step string
	var intent int
	_, err := pgx.ForEachRow(rows, []any{&step, &intent}, func() error {
		if needsUndo(step) {
			commands = append(commands, fmt.Sprintf("%s (intent %d)", step, intent))
		}
		return nil
	})
	r.must("list the steps that were not undone", err)
	return commands
}

// effects returns the sorted effects so far.
func (r *crashRun) effects(ctx context.Context) ([]string, error) {
	read := r.scenario.Effects
	if read == nil {
		read = formatEvents
	}
	lines, err := read(ctx, r.world)
	return slices.Sorted(slices.Values(lines)), err
}

// subtract returns lines without one occurrence of each of others.
func subtract(lines, others []string) []string {
	lines = slices.Clone(lines)
	for _, other := range others {
		if n := slices.Index(lines, other); n >= 0 {
			lines = slices.Delete(lines, n, n+1)
		}
	}
	return lines
}

// formatEvents is the default of Crashes.Effects.
func formatEvents(ctx context.Context, w World) (lines []string, err error) {
	for e, err := range w.Store.ReadAll(ctx, eventstore.Position{}, eventstore.Filter{}) {
		if err != nil {
			return nil, err
		}
		if e.Data, _, err = personal.Reveal(e.Data); err != nil { // ciphertext differs in every run
			return nil, err
		}
		lines = append(lines, fmt.Sprintf("%s %s %q", e.Stream, e.Type, e.Data))
	}
	return lines, nil
}

// report returns the instance's explanation and history, for a failure message.
func (r *crashRun) report() string {
	var key, history string
	ctx := context.Background()
	if err := r.world.Pool.QueryRow(ctx, "SELECT key FROM daybook.sagas LIMIT 1").Scan(&key); err != nil {
		return "no instance has started"
	}
	e, err := admin.Explain(ctx, r.world.Pool, r.def.Name(), key)
	if err != nil {
		return err.Error()
	}
	err = r.world.Pool.QueryRow(ctx, "SELECT string_agg(kind || ' ' || step || ' ' || text, E'\\n' ORDER BY run, entry) FROM daybook.saga_history").Scan(&history)
	if err != nil {
		return e.Sentence + "\n" + err.Error()
	}
	return e.Sentence + "\n" + history
}
