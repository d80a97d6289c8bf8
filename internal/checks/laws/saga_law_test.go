package laws

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"pgregory.net/rapid"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/saga"
	"github.com/daybook-go/daybook/saga/admin"
)

// Law 4: when a saga compensates, every effect is undone, or the instance is stuck for every reader.
func TestSagasHearAndUndo(t *testing.T) {
	programs := 100
	if testing.Short() {
		programs = 300 // the gate runs three, because its first has no late success of a step that is left out
	}
	check(t, programs, func(rt *rapid.T) { sagaCheck(t, rt, sagaDrawProgram(rt), nil) })
}

// Each kill follows an effect, before its handler has returned.
func TestSagasHearAndUndoWithKills(t *testing.T) {
	testscale.Long(t)
	check(t, 30, func(rt *rapid.T) {
		sagaCheck(t, rt, sagaDrawProgram(rt), rapid.SliceOfN(rapid.IntRange(1, 30), 1, 2).Draw(rt, "kills"))
	})
}

// The attempt after the kill writes nothing new, and passes on the refusal of its own append.
func TestSagaKnowsOfAnEffectBeforeAKill(t *testing.T) {
	testscale.Long(t)
	for _, pivot := range []bool{false, true} {
		p := sagaProgram{Tenants: []string{""}, Processes: []sagaProcess{{
			Name: "writer", Steps: []sagaStep{{Name: "debit", Form: sagaWriter, Pivot: pivot, NoUndo: pivot}},
			Orders: []sagaOrder{{Process: "writer", ID: "1", Fates: map[string]sagaFate{"debit": sagaRefusesLate}}},
		}}}
		for _, violation := range sagaRun(t, p, []int{1}) {
			t.Error(violation)
		}
	}
}

// The flow ends between the kill and the next dispatcher, which refuses the closed command without calling its handler.
func TestSagaKnowsOfAClosedCommandThatAKillInterrupted(t *testing.T) {
	testscale.Long(t)
	p := sagaProgram{Tenants: []string{""}, Flows: []sagaScript{{ID: "1", Hasty: true, Waves: [][]sagaSend{{{"pay", "ann", sagaSucceeds}}}}}}
	a := sagaPrepare(t, p, 2*time.Second)
	a.spawn(t, 1, time.Hour).Wait() // its leases keep the next dispatcher waiting
	apptest.Start(t, a.App)
	read := func() saga.Progress[any] {
		progress, err := daybook.ReadSaga[any](t.Context(), a.App, "payout", "1")
		livetest.Check(t, err)
		return progress
	}
	_, err := admin.Operator{DB: a.pool, Actor: "test", Reason: "test"}.Cancel(t.Context(), admin.Of("payout", "1"))
	livetest.Check(t, err)
	livetest.Eventually(t, "the flow ends", func() bool { return read().Status == saga.Compensated })
	livetest.Exec(t, a.pool, `UPDATE daybook.segments SET expires_at = clock_timestamp() WHERE expires_at > clock_timestamp() + interval '1 minute'`)
	a.waitForRest(t)
	if charges := livetest.QueryValue[int](t, a.pool, `SELECT count(*) FROM charges WHERE NOT refunded`); charges != 1 || !read().Stuck {
		t.Errorf("got %d charges and the flow %+v, want one charge and a stuck flow", charges, read())
	}
}

// sagaCheck runs a program in a subtest, which removes its database.
func sagaCheck(t *testing.T, rt *rapid.T, p sagaProgram, kills []int) {
	var violations []string
	ran := t.Run("program", func(t *testing.T) { violations = sagaRun(t, p, kills) })
	if !ran || len(violations) > 0 {
		rt.Fatalf("law 4 does not hold:\n%s", strings.Join(violations, "\n"))
	}
}

// sagaRun returns the violations of the law. For each element of kills, a child first runs up to that many effects.
func sagaRun(t *testing.T, p sagaProgram, kills []int) []string {
	a := sagaPrepare(t, p, 0)
	for _, n := range kills {
		child := a.spawn(t, n, 2*time.Second)
		livetest.Eventually(t, "the child is killed, or has nothing left to do", func() bool {
			select {
			case <-child.Done():
				return true
			default:
				entries, busy := a.activity(t)
				return entries > 0 && !busy
			}
		})
		child.Kill()
		child.Wait()
	}
	apptest.Start(t, a.App)
	a.waitForRest(t)
	a.signalAll(t, sagaAtRest)
	a.passTimers(t)
	a.signalAll(t, sagaAfterwards)
	a.passTimers(t)
	return a.violations(t)
}

// sagaPrepare returns an App that has its input, and is not running.
func sagaPrepare(t *testing.T, p sagaProgram, lease time.Duration) *sagaApp {
	a := sagaNewApp(pgtest.New(t), p, lease, func() {})
	t.Cleanup(a.Close)
	livetest.Exec(t, a.pool, sagaProviderSQL)
	livetest.Check(t, a.Migrate(t.Context()))
	a.appendInput(t)
	return a
}

// spawn runs the program in a child, which is killed at its nth effect.
func (a *sagaApp) spawn(t *testing.T, n int, lease time.Duration) *livetest.Process {
	encoded, err := json.Marshal(a.program)
	livetest.Check(t, err)
	return livetest.Spawn(t, livetest.Child{DB: a.pool, Role: "sagas", At: fmt.Sprintf("effect:%d:kill", n), Options: fmt.Sprintf("%v 0 %s", lease, encoded)})
}

// sagaLeap is the time that passes between two rests. Any one step reaches its deadline within it.
const sagaLeap = 3 * time.Hour

func (a *sagaApp) passTimers(t *testing.T) {
	for hasTimers := true; hasTimers; {
		a.waitForRest(t)
		hasTimers = livetest.QueryValue[bool](t, a.pool, `SELECT EXISTS (SELECT FROM daybook.timers WHERE queue LIKE 'saga:%')`)
		release := sagaHoldBack(a.tenant(t, 0), t, a.App, a.pool)
		a.skipped.Add(int64(sagaLeap))
		if hasTimers {
			a.signalAll(t, sagaAfterLeap)
		}
		release()
	}
}

// sagaHoldBack opens a transaction that has appended. Until release, no timer fires, and no saga sees a later event or reply.
func sagaHoldBack(ctx context.Context, t *testing.T, app *daybook.App, pool *pgxpool.Pool) (release func()) {
	data, err := sagaEvents.Encode(sagaBooked{})
	livetest.Check(t, err)
	tx, err := pool.Begin(ctx)
	livetest.Check(t, err)
	t.Cleanup(func() { _ = tx.Rollback(context.Background()) })
	stream := eventstore.NewStreamID("input", "hold-back").InTenant(eventstore.MetadataFrom(ctx).Tenant)
	_, err = app.WithTx(tx).Append(ctx, eventstore.To(stream, eventstore.AnyVersion, data))
	livetest.Check(t, err)
	return func() { livetest.Check(t, tx.Commit(ctx)) }
}

func sagaChild(ctx context.Context, w livetest.Worker) error {
	var p sagaProgram
	if err := json.Unmarshal([]byte(w.Extra), &p); err != nil {
		return err
	}
	reach := livetest.SignalAt(w.At)
	return sagaNewApp(w.Pool, p, w.Lease, func() { reach("effect") }).Run(ctx)
}

// tenant returns the context of a saga's nth instance.
func (a *sagaApp) tenant(t *testing.T, n int) context.Context {
	if name := a.program.Tenants[n%len(a.program.Tenants)]; name != "" {
		return daybook.WithTenant(t.Context(), name)
	}
	return t.Context()
}

func (a *sagaApp) record(ctx context.Context, t *testing.T, id string, events ...any) eventstore.Token {
	var all []eventstore.EventData
	for _, event := range events {
		data, err := sagaEvents.Encode(event)
		livetest.Check(t, err)
		all = append(all, data)
	}
	stream := eventstore.NewStreamID("input", id).InTenant(eventstore.MetadataFrom(ctx).Tenant)
	result, err := a.Store().Append(ctx, eventstore.To(stream, eventstore.AnyVersion, all...))
	livetest.Check(t, err)
	return result.Token
}

func (a *sagaApp) appendInput(t *testing.T) {
	for _, name := range a.program.Tenants {
		if name != "" {
			apptest.AddTenant(t, a.App, name)
		}
	}
	for _, p := range a.program.Processes {
		for n, o := range p.Orders {
			o.Start = a.now()
			a.signal(a.tenant(t, n), t, p, o, sagaBefore)
			starts := []any{o}
			if o.Twice {
				starts = append(starts, o)
			}
			a.record(a.tenant(t, n), t, o.ID, starts...)
			a.signal(a.tenant(t, n), t, p, o, sagaAtOnce)
		}
	}
	for n, script := range a.program.Flows {
		a.record(a.tenant(t, n), t, script.ID, script)
	}
}

// activity counts the entries of all histories, and reports whether a command is under way or a timer is about to fire.
func (a *sagaApp) activity(t *testing.T) (entries int, busy bool) {
	livetest.Check(t, a.pool.QueryRow(t.Context(), `
SELECT (SELECT count(*) FROM daybook.saga_history),
       EXISTS (SELECT FROM daybook.saga_commands WHERE state = 'sent' AND (NOT closed OR saga = 'payout'))
       OR EXISTS (SELECT FROM daybook.timers WHERE queue LIKE 'saga:%' AND due_at < $1)`, a.now().Add(5*time.Second)).Scan(&entries, &busy))
	return entries, busy
}

// waitForRest waits until only time can advance an instance. WaitIdle would fail at the commands that were given up.
func (a *sagaApp) waitForRest(t *testing.T) {
	ctx, cancel := context.WithTimeout(a.tenant(t, 0), livetest.Timeout)
	defer cancel()
	names := []string{sagaFlowName(false), sagaFlowName(true)}
	for _, p := range a.program.Processes {
		names = append(names, p.Name)
	}
	livetest.Eventually(t, "the sagas come to rest", func() bool {
		before, busy := a.activity(t)
		if busy {
			return false
		}
		head := a.record(ctx, t, "marker", sagaBooked{})
		for _, name := range names {
			if _, err := daybook.ReadSaga[any](ctx, a.App, name, "none", head); !errors.Is(err, daybook.ErrNoInstance) {
				t.Fatal(err)
			}
		}
		after, busy := a.activity(t)
		return after == before && !busy
	})
}

// sagaAudit compares instances at rest with the oracle.
type sagaAudit struct {
	*sagaApp
	t     *testing.T
	stuck map[string][]string // the keys that ReadSaga calls stuck, by saga
	found []string
}

func (a *sagaApp) violations(t *testing.T) []string {
	audit := &sagaAudit{sagaApp: a, t: t, stuck: map[string][]string{}}
	for _, p := range a.program.Processes {
		before := len(audit.found)
		for n, o := range p.Orders {
			audit.checkOrder(a.tenant(t, n), p, o)
		}
		if len(audit.found) > before {
			audit.report("%s has the steps:\n%s", p.Name, sagaOutline(p.Steps, "  "))
		}
	}
	for n, script := range a.program.Flows {
		about := fmt.Sprintf("%+v", script)
		if want, effects := script.result(); audit.checkEnd(a.tenant(t, n), sagaFlowName(script.Deaf), script.ID, about, want...) != sagaStuck {
			audit.checkEffects(a.tenant(t, n), effects, about)
		}
	}
	audit.checkLists()
	return audit.found
}

func (a *sagaAudit) report(format string, args ...any) {
	a.found = append(a.found, fmt.Sprintf(format, args...))
}

func (a *sagaAudit) checkOrder(ctx context.Context, p sagaProcess, o sagaOrder) {
	about := fmt.Sprintf("%v, cancelled %q, signals %q, strays %t", o.Fates, o.Cancel, o.Signals, o.Strays)
	want := p.outcome(o)
	end := a.checkEnd(ctx, p.Name, o.ID, about, want.ends...)
	if end == sagaCompleted || end == sagaCompensated {
		a.checkEffects(ctx, want.effects(p, o, end), about)
	}
	for _, work := range want.untouched(p, o) {
		book, err := a.books.Load(ctx, work)
		livetest.Check(a.t, err)
		if book.Version > 0 || livetest.QueryValue[bool](a.t, a.pool, `SELECT EXISTS (SELECT FROM charges WHERE work = $1)`, work) {
			a.report("%s has got a command, although it must not start: %s", work, about)
		}
	}
	progress, err := daybook.ReadSaga[sagaOrder](ctx, a.App, p.Name, o.ID)
	livetest.Check(a.t, err)
	if end == sagaCompleted && progress.CancelRefused != (o.Cancel != "") {
		a.report("%s is completed, and CancelRefused is %t: %s", o.ID, progress.CancelRefused, about)
	}
	a.checkHeard(progress.State, want, end, about)
	a.checkHeld(p, o)
}

// checkHeld checks that an operator sees the second start of an order, if it has one.
func (a *sagaAudit) checkHeld(p sagaProcess, o sagaOrder) {
	key := livetest.QueryValue[string](a.t, a.pool, `
SELECT coalesce(min(s.key), '') FROM daybook.sagas s JOIN daybook.events e ON e.position = s.began
 WHERE s.saga = $1 AND s.kind = 'held' AND e.stream_id LIKE '%' || $2`, p.Name, o.ID)
	if key != "" {
		a.stuck[p.Name] = append(a.stuck[p.Name], key)
	}
	if (key != "") != o.Twice {
		a.report("%s has a held start: %t, want %t", o.ID, key != "", o.Twice)
	}
}

// checkHeard checks that the state has learned at most once of any work, and exactly once of what it has completed without.
func (a *sagaAudit) checkHeard(state sagaOrder, want sagaOutcome, end sagaEnd, about string) {
	heard := state.Heard
	for _, part := range state.Parts {
		heard = append(heard, part.Heard...)
	}
	slices.Sort(heard)
	if len(slices.Compact(slices.Clone(heard))) < len(heard) {
		a.report("%s has learned twice of a refusal among %q: %s", state.ID, heard, about)
	}
	if end != sagaCompleted {
		return
	}
	for _, work := range slices.Concat(want.leftOut, want.done) {
		if isHeard := slices.Contains(heard, work); isHeard != slices.Contains(want.leftOut, work) {
			a.report("%s has learned of a refusal of %s: %t, want %t: %s", state.ID, work, isHeard, !isHeard, about)
		}
	}
}

func (a *sagaAudit) checkEnd(ctx context.Context, name, key, about string, want ...sagaEnd) sagaEnd {
	p, err := daybook.ReadSaga[any](ctx, a.App, name, key)
	livetest.Check(a.t, err)
	end := sagaEnd(p.Status)
	if p.Stuck {
		end = sagaStuck
		a.stuck[name] = append(a.stuck[name], key)
	}
	if !slices.Contains(want, end) {
		a.report("%s is %s, want %s: %s", key, end, want, about)
	}
	if p.EndedAt.IsZero() {
		why, err := admin.Explain(ctx, a.pool, name, key)
		livetest.Check(a.t, err)
		if why.Stuck != p.Stuck {
			a.report("%s is %s for ReadSaga, but Explain says: %s", key, end, why.Sentence)
		}
	}
	return end
}

func (a *sagaAudit) checkEffects(ctx context.Context, want map[string]int, about string) {
	for work, n := range want {
		book, err := a.books.Load(ctx, work)
		livetest.Check(a.t, err)
		charges := livetest.QueryValue[int](a.t, a.pool, `SELECT count(*) FROM charges WHERE work = $1 AND NOT refunded`, work)
		if got := book.State.Count + charges; got != n {
			a.report("%s has %d effects, want %d: %s", work, got, n, about)
		}
	}
}

func (a *sagaAudit) checkLists() {
	counts, err := admin.Counts(a.t.Context(), a.pool)
	livetest.Check(a.t, err)
	for _, c := range counts {
		page, err := admin.List(a.t.Context(), a.pool, admin.Filter{Saga: c.Saga, Stuck: true})
		livetest.Check(a.t, err)
		if want := a.stuck[c.Saga]; c.Stuck != len(want) || len(page.Sagas) != len(want) {
			a.report("%s has %d stuck instances for Counts, %d for List, and %q for ReadSaga", c.Saga, c.Stuck, len(page.Sagas), want)
		}
	}
}
