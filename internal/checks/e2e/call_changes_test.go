package e2e_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/daybooktest"
	"github.com/daybook-go/daybook/eventstore/privacy"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/saga"
	"github.com/daybook-go/daybook/saga/admin"
)

// fragile panics when it is encoded, if it is set.
type fragile struct{ broken bool }

func (f fragile) MarshalText() ([]byte, error) {
	if f.broken {
		panic("cannot encode")
	}
	return nil, nil
}

func (*fragile) UnmarshalText([]byte) error { return nil }

func TestUnstorableResultWaitsForAnOperator(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	type result struct {
		Signup signup
		Extra  fragile
	}
	for cause, bad := range map[string]result{
		"subject is zero": {Signup: signup{Phone: lookedUp.Phone}},
		"more than 1 MiB": {Signup: signup{Customer: "customer-42", Note: strings.Repeat("x", 1<<20)}},
		"panic":           {Signup: lookedUp, Extra: fragile{true}},
	} {
		t.Run(cause, func(t *testing.T) {
			t.Parallel()
			var charges, undos callLog[signup]
			charge := func(_ context.Context, s signup, call saga.Invocation) (result, error) {
				if charges.add(s, call) == 1 {
					return bad, nil
				}
				return result{Signup: lookedUp}, nil
			}
			app := startSignup(t, signupSaga(saga.Step[signup]{
				Name: "charge", Do: saga.Call(charge, func(_ signup, r result) signup { return r.Signup }), Undo: saga.Call(undos.record, nil),
			}))
			awaitRow(t, app, "daybook.sagas WHERE stuck <> '' OR state <> 'running'")
			text := livetest.QueryColumn[string](t, app.Pool, "SELECT coalesce(stuck_text, '') FROM daybook.sagas")[0]
			if !strings.Contains(text, cause) || !strings.Contains(text, "retry the step") {
				t.Fatalf("got the stuck text %q, want the cause and the remedy", text)
			}
			operator, applied := operate(t, app)
			applied(operator.Retry(t.Context(), admin.Of("signup", "42"), "charge"))
			awaitRow(t, app, "daybook.sagas WHERE state = 'completed'")
			_, calls := charges.all()
			if undone, _ := undos.all(); len(calls) != 2 || calls[0] != calls[1] || len(undone) > 0 {
				t.Errorf("got the calls %v and %d undos, want two calls with one key and no undo", calls, len(undone))
			}
		})
	}
}

// redeploy returns another App on the database of app.
func redeploy(t *testing.T, app *daybooktest.App, cfg daybook.Config, defs ...saga.Definition) *daybook.App {
	next := daybook.New(app.Pool, cfg)
	t.Cleanup(next.Close)
	daybook.Command(next, "customer.register", daybook.Aggregate(next, CustomerType),
		func(c Registered, _ Customer) ([]Registered, error) { return []Registered{c}, nil })
	next.Sagas(defs...)
	return next
}

// callingSaga returns a version of a saga whose only step is a call that returns err.
func callingSaga[S any](version int, step string, state S, err error) saga.Definition {
	call := func(context.Context, S, saga.Invocation) (S, error) { return state, err }
	return saga.Define(saga.Process[S]{
		Name: "signup", Version: version, Events: CustomerType.Catalog(),
		Start: saga.StartOn(func(saga.Event[Registered]) S { return state }),
		Steps: []saga.Step[S]{{Name: step, Do: saga.Call(call, func(_, result S) S { return result }), Pivot: true}},
	})
}

func TestRenamedCallStepNamesItsRemedy(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	cfg := configWithKeyset(t)
	app := startSignupWith(t, cfg, callingSaga(1, "charge", lookedUp, bus.RetryAfter(time.Hour, errors.New("the provider is down"))))
	awaitRow(t, app, "daybook.operations WHERE failures > 0")
	err := redeploy(t, app, cfg, callingSaga(1, "pay", lookedUp, nil)).Migrate(t.Context())
	if !errors.Is(err, daybook.ErrIncompatibleChange) || !strings.Contains(err.Error(), "restore the step's name") ||
		strings.Contains(err.Error(), "daybook.Command") || strings.Contains(err.Error(), "renamed-command") || strings.Contains(err.Error(), "register it") {
		t.Errorf("got %v, want an incompatible change with only the remedy for a step", err)
	}
}

func TestNewSagaVersionOutdatesErasuresOnlyWithANewTag(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	type moreTagged struct {
		Customer string `privacy:"subject"`
		Phone    string `privacy:"personal"`
		Note     string `msgpack:"reason" privacy:"personal"`
	}
	cfg := configWithKeyset(t)
	v1, v2 := callingSaga(1, "charge", lookedUp, nil), callingSaga(2, "pay", lookedUp, nil)
	app := startSignupWith(t, cfg, v1)
	awaitRow(t, app, "daybook.sagas WHERE state = 'completed'")
	_, err := app.Forget(t.Context(), "customer-42", "support", "erasure request")
	livetest.Check(t, err)
	for _, release := range []struct {
		name     string
		defs     []saga.Definition
		outdated bool
	}{
		{"new version", []saga.Definition{v1, v2}, false},
		{"rollback", []saga.Definition{v1}, false},
		{"replaced version", []saga.Definition{callingSaga(3, "pay", lookedUp, nil)}, false},
		{"new tag", []saga.Definition{callingSaga(3, "pay", moreTagged(lookedUp), nil)}, true},
	} {
		next := redeploy(t, app, cfg, release.defs...)
		livetest.Check(t, next.Migrate(t.Context()))
		found, err := next.Findings(t.Context())
		livetest.Check(t, err)
		if slices.ContainsFunc(found, func(f daybook.Finding) bool { return f.Code == "renamed-command" }) {
			t.Errorf("%s: got %v, want no rename", release.name, found)
		}
		wantOutdated(t, next, release.outdated)
	}
}

func TestCallRejectedAfterAnErasureIsReported(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	var charges callLog[signup]
	charge := func(_ context.Context, s signup, call saga.Invocation) (int, error) {
		if charges.add(s, call); s.Phone == privacy.ErasedFor("customer-42") {
			return 0, bus.Permanent(errors.New("the key was used with other parameters"))
		}
		return 0, bus.RetryAfter(100*time.Millisecond, errors.New("the provider is down"))
	}
	app := startSignup(t, saga.Define(saga.Process[signup]{
		Name: "signup", Version: 1, Events: CustomerType.Catalog(),
		Start: saga.StartOn(func(saga.Event[Registered]) signup { return lookedUp }),
		Steps: []saga.Step[signup]{{Name: "charge", Do: saga.Call(charge, nil), Pivot: true, Retry: saga.Retry{Attempts: 1000, Base: time.Millisecond}}},
	}))
	awaitRow(t, app, "daybook.operations WHERE failures > 0")
	_, err := app.Forget(t.Context(), "customer-42", "support", "erasure request")
	livetest.Check(t, err)
	awaitRow(t, app, "daybook.sagas WHERE stuck = 'dead_letter'")
	if states, calls := charges.all(); states[0] != lookedUp || states[len(states)-1].Phone != privacy.ErasedFor("customer-42") || len(slices.Compact(calls)) != 1 {
		t.Errorf("got %v with the keys %v, want the value and then its erasure under one key", states, calls)
	}
}
