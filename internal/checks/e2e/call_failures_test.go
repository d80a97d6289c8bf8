package e2e_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/daybooktest"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/privacy"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/saga"
)

func TestNestedRefusalDoesNotRefuseACall(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	type record struct{}
	var app *daybook.App
	causes := []error{nil, &aggregate.RefusedError{Code: "no"}, aggregate.ErrVersion, eventstore.ErrStreamClosed, bus.ErrForbidden, bus.ErrExpired}
	var calls, undos callLog[signup]
	charge := func(ctx context.Context, s signup, call saga.Invocation) (_ int, err error) {
		if err = causes[calls.add(s, call)-1]; err == nil {
			_, err = app.Send(ctx, "1", record{})
		}
		return 0, fmt.Errorf("record the charge: %w", err)
	}
	step := saga.Step[signup]{Name: "charge", Do: saga.Call(charge, nil), Undo: saga.Call(undos.record, nil)}
	step.Retry = saga.Retry{Attempts: len(causes), Base: time.Millisecond}
	running := startSignup(t, signupSaga(step), func(a *daybook.App) {
		app = a
		daybook.Handle(a, "record", func(context.Context, string, record) (bus.Reply, error) {
			return bus.Reply{}, bus.Refuse("closed", errors.New("the books are closed"))
		}, bus.WithoutKey())
	})
	awaitRow(t, running, "daybook.sagas WHERE state = 'compensated'")
	made, _ := calls.all()
	if undone, _ := undos.all(); len(made) != len(causes) || len(undone) != 1 {
		t.Errorf("got %d calls and %d undos, want %d and 1", len(made), len(undone), len(causes))
	}
}

func TestWaitIdleTreatsAStepRetryAsATimer(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	type admit struct{}
	var elapsed, calls atomic.Int64
	var up atomic.Bool
	began := time.Now()
	const delay = 20 * time.Minute
	step := saga.Step[signup]{Name: "admit", Pivot: true, Retry: saga.Retry{Attempts: 5, Base: time.Minute}}
	step.Do = saga.Send(func(signup) (string, admit) { return "desk", admit{} })
	cfg := daybook.Config{Clock: func() time.Time { return began.Add(time.Duration(elapsed.Load())) }}
	app := startSignupWith(t, cfg, signupSaga(step), func(app *daybook.App) {
		daybook.Handle(app, "admit", func(context.Context, string, admit) (bus.Reply, error) {
			if calls.Add(1); up.Load() {
				return bus.Reply{}, nil
			}
			return bus.Reply{}, bus.RetryAfter(delay, errors.New("closed")) // no jitter
		}, bus.WithoutKey(), bus.CallsOut())
	})
	_, err := app.Send(t.Context(), "43", Registered{Customer: "customer-43"}) // its command waits behind the first
	livetest.Check(t, err)
	for _, want := range []int64{1, 2, 4} {
		if app.Settle(t); calls.Load() != want {
			t.Fatalf("got %d calls, want %d", calls.Load(), want)
		}
		up.Store(want == 2)
		elapsed.Add(int64(delay))
	}
}

func TestWaitIdleHidesTheErrorOfAPersonalCommand(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	cfg := configWithKeyset(t)
	def := saga.CallOn("welcome", CustomerType.Catalog(), func(_ context.Context, e saga.Event[Registered], _ saga.Invocation) error {
		return bus.RetryAfter(time.Hour, errors.New("cannot reach "+e.Payload.Email))
	})
	app := startSignupWith(t, cfg, def)
	awaitRow(t, app, "daybook.operations WHERE failures > 0")
	// A second App does not hold the lease, so it reads the cause from the database.
	other := daybook.New(app.Pool, cfg)
	defer other.Close()
	daybook.Aggregate(other, CustomerType)
	other.Sagas(def)
	timeout := 250 * time.Millisecond
	livetest.Eventually(t, "WaitIdle names the command", func() bool {
		timeout += 250 * time.Millisecond // until it is long enough for one poll
		ctx, cancel := context.WithTimeout(t.Context(), timeout)
		defer cancel()
		text := fmt.Sprint(other.WaitIdle(ctx))
		if t.Log(text); strings.Contains(text, "ada@example.com") {
			t.Fatal("the error has a personal value")
		}
		return strings.Contains(text, "is being retried")
	})
}

// configWithKeyset returns a configuration that several Apps can share.
func configWithKeyset(t *testing.T) daybook.Config {
	keyset := filepath.Join(t.TempDir(), "keyset.json")
	livetest.Check(t, privacy.AddLocalKey(keyset))
	return daybook.Config{Privacy: privacy.Config{KMS: privacy.LocalKeyset(keyset)}, Logger: slog.New(slog.DiscardHandler)}
}

// lookupSaga returns a saga whose call has the result type R, and is retried for an hour.
func lookupSaga[R any]() saga.Definition {
	lookup := func(context.Context, signup, saga.Invocation) (result R, _ error) {
		return result, bus.RetryAfter(time.Hour, errors.New("the provider is down"))
	}
	return signupSaga(saga.Step[signup]{Name: "lookup", Do: saga.Call(lookup, func(s signup, _ R) signup { return s }), Pivot: true})
}

func TestChangedCallResultIsRefused(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	cfg := configWithKeyset(t)
	app := startSignupWith(t, cfg, lookupSaga[struct{ ID, Note string }]())
	awaitRow(t, app, "daybook.operations WHERE failures > 0")
	migrate := func(def saga.Definition, allow ...string) error {
		cfg.AllowDataLoss = allow
		changed := daybook.New(app.Pool, cfg)
		defer changed.Close()
		daybook.Aggregate(changed, CustomerType)
		changed.Sagas(def)
		return changed.Migrate(t.Context())
	}
	renamed, retyped := lookupSaga[struct{ Ref, Note string }](), lookupSaga[struct{ ID int }]()
	wantRefused := func() {
		t.Helper()
		for _, def := range []saga.Definition{renamed, retyped} {
			if err := migrate(def); !errors.Is(err, daybook.ErrIncompatibleChange) || !strings.Contains(err.Error(), "new Version") {
				t.Errorf("got %v, want an incompatible change with its remedy", err)
			}
		}
	}
	exec := func(sql string) {
		_, err := app.Pool.Exec(t.Context(), sql)
		livetest.Check(t, err)
	}
	wantRefused()
	livetest.Check(t, migrate(lookupSaga[struct{ ID string }]()))
	exec(`UPDATE daybook.sagas SET paused_at = now(); UPDATE daybook.saga_commands SET state = 'done';
		INSERT INTO daybook.saga_inputs (saga, key, run, kind, body) SELECT saga, key, run, 'reply', '' FROM daybook.sagas`)
	wantRefused()
	livetest.Check(t, migrate(renamed, "saga.signup.v1.lookup"))
	exec("DELETE FROM daybook.saga_inputs")
	livetest.Check(t, migrate(lookupSaga[struct{ Ref int }]()))
}

func TestGoldenShapesRecordCallResults(t *testing.T) {
	t.Setenv("DAYBOOK_UPDATE_SHAPES", "1")
	path := filepath.Join(t.TempDir(), "shapes.json")
	daybooktest.CheckShapes(t, path, configWithKeyset(t), func(app *daybook.App) { app.Sagas(lookupSaga[struct{ Receipt string }]()) })
	if data, err := os.ReadFile(path); !strings.Contains(string(data), "Receipt") {
		t.Errorf("got %s, %v; want the field of the result", data, err)
	}
}

func TestPersonalResultCopiedToTheStateIsReported(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	lookup := func(context.Context, signup, saga.Invocation) (signup, error) { return lookedUp, nil }
	app := startSignup(t, signupSaga(saga.Step[signup]{
		Name: "lookup", Do: saga.Call(lookup, func(s, result signup) signup { s.Note = result.Phone; return s }), Pivot: true,
	}))
	awaitRow(t, app, "daybook.shapes WHERE scope = 'copies saga-signup'")
}
