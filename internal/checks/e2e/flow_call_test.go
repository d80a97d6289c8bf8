package e2e_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/daybooktest"
	"github.com/daybook-go/daybook/internal/ops/letteradmin"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/outbox/deadletter"
	"github.com/daybook-go/daybook/saga"
	"github.com/daybook-go/daybook/saga/admin"
)

func TestFlowCallInAnApp(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	var lookups, checks, undos callLog[signup]
	lookup := func(_ context.Context, s signup, call saga.Invocation) (*signup, error) {
		switch lookups.add(s, call) {
		case 1, 2:
			return nil, errors.New("the provider is down")
		case 3:
			return &signup{Note: strings.Repeat("x", 2<<20)}, nil
		}
		return new(lookedUp), nil
	}
	check := func(_ context.Context, s signup, call saga.Invocation) (string, error) {
		checks.add(s, call)
		return "", bus.Permanent(errors.New("the account is closed"))
	}
	app := startSignup(t, saga.Define(saga.Flow[signup]{
		Name: "signup", Version: 1, Events: CustomerType.Catalog(),
		Start:         saga.StartOn(func(e saga.Event[Registered]) signup { return signup{Customer: e.Payload.Customer} }),
		Notifications: []string{"check"},
		Reactions: []saga.Reaction[signup]{
			saga.React(func(s signup, _ saga.Event[Registered], fx *saga.Effects) signup {
				fx.Call("lookup")
				return s
			}),
			saga.ReactCall("lookup", lookup, func(_ signup, result *signup, fx *saga.Effects) signup {
				fx.Call("check")
				return *result
			}, bus.WithLimit(&bus.Limit{Concurrency: 1})).WithRetry(saga.Retry{Attempts: 2, Base: time.Millisecond}).WithUndo(saga.Call(undos.record, nil)),
			saga.ReactCall("check", check, func(s signup, verdict string, fx *saga.Effects) signup {
				fx.UndoCall("lookup")
				fx.Compensated()
				s.Note = verdict
				return s
			}),
		},
	}))
	operator, applied := operate(t, app)
	wantStuck := func(text, remedy string) {
		t.Helper()
		awaitRow(t, app, "daybook.sagas WHERE stuck_text LIKE '%"+text+"%'")
		e, err := admin.Explain(t.Context(), app.Pool, "signup", "42")
		if err != nil || !e.Stuck || !slices.ContainsFunc(e.Problems[0].Commands, func(c string) bool { return strings.Contains(c, remedy) }) {
			t.Fatalf("got %+v, %v; want it stuck, with %q in a remedy", e.Problems, err, remedy)
		}
	}
	for _, text := range []string{"attempts_exhausted", "result_lost"} {
		wantStuck(text, "saga retry")
		applied(operator.Retry(t.Context(), admin.Of("signup", "42"), ""))
	}
	wantStuck("permanent", "--event result")
	applied(operator.Answer(t.Context(), admin.Of("signup", "42"), "check", admin.HandAnswer{Type: "result", Payload: []byte(`"rejected"`)}))
	app.Settle(t)

	_, calls := lookups.all()
	checked, _ := checks.all()
	states, undone := undos.all()
	if len(calls) != 4 || len(slices.Compact(calls)) != 1 || !slices.Equal(checked, []signup{lookedUp}) {
		t.Errorf("got the calls %v and then %v, want four calls with one key and then their result", calls, checked)
	}
	if len(undone) != 1 || undone[0].Undoes != calls[0].Key || states[0].Note != "rejected" {
		t.Errorf("got the undos %v of %v, want one with the call's key and the operator's result", undone, states)
	}
	const unencrypted = "SELECT count(*) FROM (SELECT data FROM daybook.sagas UNION ALL SELECT data FROM daybook.saga_commands) d WHERE position($1 IN data) > 0"
	if n := livetest.QueryValue[int](t, app.Pool, unencrypted, []byte(lookedUp.Phone)); n != 0 {
		t.Errorf("%d rows hold the personal value of the result unencrypted", n)
	}
	awaitRow(t, app, "daybook.sagas WHERE state = 'compensated'")
}

func TestRemovedCallOfAFlowIsReported(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	fails := func(context.Context, membership, saga.Invocation) (struct{}, error) {
		return struct{}{}, bus.Permanent(errors.New("the account is closed"))
	}
	calling := func(name string) func(*daybook.App) {
		def := saga.Define(membershipFlow(func(_ membership, fx *saga.Effects) { fx.Call(name) }, saga.ReactCall(name, fails, nil)))
		return func(app *daybook.App) { app.Sagas(def) }
	}
	running := daybooktest.Start(t, daybook.Config{}, calling("charge"))
	appendPlanEvent(t, running, "plan-7", planChosen{})
	awaitRow(t, running, "daybook.sagas WHERE stuck_step = 'charge'")
	livetest.Check(t, apptest.New(t, running.Pool, calling("charge")).Migrate(t.Context()))
	apptest.WantError(t, apptest.New(t, running.Pool, calling("bill")).Migrate(t.Context()), "saga-steps-changed:membership")
}

func TestPanicInTheReactionToAResultKeepsTheResult(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	var charges callLog[membership]
	var fixed atomic.Bool
	charge := func(_ context.Context, m membership, call saga.Invocation) (string, error) {
		charges.add(m, call)
		return "receipt", nil
	}
	paid := func(m membership, receipt string, fx *saga.Effects) membership {
		if receipt == "receipt" {
			fx.Complete()
		}
		if !fixed.Load() {
			panic("a bug")
		}
		return m
	}
	app := daybooktest.Start(t, daybook.Config{}, func(app *daybook.App) {
		app.Sagas(saga.Define(membershipFlow(func(_ membership, fx *saga.Effects) { fx.Call("charge") }, saga.ReactCall("charge", charge, paid))))
	})
	appendPlanEvent(t, app, "plan-7", planChosen{})
	awaitRow(t, app, "daybook.letters WHERE state = 'parked'")
	awaitRow(t, app, "daybook.sagas WHERE state = 'running'")
	fixed.Store(true)
	letters, err := letteradmin.New(app.Pool, deadletter.Config{})
	livetest.Check(t, err)
	filter := deadletter.Filter{Consumer: livetest.QueryValue[string](t, app.Pool, "SELECT consumer FROM daybook.letters")}
	_, err = letters.Redrive(t.Context(), deadletter.Matching(filter), deadletter.Options{Actor: "ann", Reason: "test"})
	livetest.Check(t, err)
	awaitRow(t, app, "daybook.sagas WHERE state = 'completed'")
	if _, calls := charges.all(); len(calls) != 1 {
		t.Errorf("got the calls %v, want one", calls)
	}
}
