package e2e_test

import (
	"context"
	"encoding/hex"
	"errors"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/daybooktest"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/privacy"
	"github.com/daybook-go/daybook/internal/command/buses"
	"github.com/daybook-go/daybook/internal/command/dispatch"
	"github.com/daybook-go/daybook/internal/ops/letteradmin"
	inventory "github.com/daybook-go/daybook/internal/store/schema"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/outbox/deadletter"
	"github.com/daybook-go/daybook/saga"
	"github.com/daybook-go/daybook/saga/admin"
)

// signup is both the state of the saga under test and the result of its first call.
type signup struct {
	Customer string `privacy:"subject"`
	Phone    string `privacy:"personal"`
	Note     string `msgpack:"reason"` // an erasure redacts a key of this name in buffered replies
}

var lookedUp = signup{Customer: "customer-42", Phone: "+1 555 0100 1234", Note: "verified"}

// callLog records the calls of a test's functions.
type callLog[T any] struct {
	mu     sync.Mutex
	values []T
	calls  []saga.Invocation
}

// add records a call, and returns how many there have been.
func (l *callLog[T]) add(value T, call saga.Invocation) int {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.values, l.calls = append(l.values, value), append(l.calls, call)
	return len(l.calls)
}

func (l *callLog[T]) all() ([]T, []saga.Invocation) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Clone(l.values), slices.Clone(l.calls)
}

func (l *callLog[T]) record(_ context.Context, value T, call saga.Invocation) (struct{}, error) {
	l.add(value, call)
	return struct{}{}, nil
}

func signupSaga(steps ...saga.Step[signup]) saga.Definition {
	return saga.Define(saga.Process[signup]{
		Name: "signup", Version: 1, Events: CustomerType.Catalog(), Steps: steps,
		Start: saga.StartOn(func(e saga.Event[Registered]) signup { return signup{Customer: e.Payload.Customer} }),
	})
}

func takeResult(_, result signup) signup { return result }

// startSignup runs an App with the definition, and appends the event that triggers it.
func startSignup(t *testing.T, def saga.Definition, more ...func(*daybook.App)) *daybooktest.App {
	t.Helper()
	return startSignupWith(t, daybook.Config{}, def, more...)
}

func startSignupWith(t *testing.T, cfg daybook.Config, def saga.Definition, more ...func(*daybook.App)) *daybooktest.App {
	t.Helper()
	app := daybooktest.Start(t, cfg, func(app *daybook.App) {
		daybook.Command(app, "customer.register", daybook.Aggregate(app, CustomerType),
			func(c Registered, _ Customer) ([]Registered, error) { return []Registered{c}, nil })
		app.Sagas(def)
		for _, register := range more {
			register(app)
		}
	})
	if _, err := app.Send(t.Context(), "42", Registered{Customer: "customer-42", Email: "ada@example.com"}); err != nil {
		t.Fatal(err)
	}
	return app
}

func awaitRow(t *testing.T, app *daybooktest.App, from string) {
	t.Helper()
	livetest.Until(t, app.Pool, from, "SELECT EXISTS (SELECT FROM "+from+")")
}

// operate returns a function that waits for an operator's plan, and fails the test unless the plan was applied.
func operate(t *testing.T, app *daybooktest.App) (admin.Operator, func(admin.Plan, error)) {
	return admin.Operator{DB: app.Pool, Actor: "operator", Reason: "test"}, func(plan admin.Plan, err error) {
		t.Helper()
		if err == nil {
			plan, err = admin.WaitPlan(t.Context(), app.Pool, plan.ID, nil)
		}
		if err != nil || plan.Done != 1 {
			t.Fatalf("got %+v, %v; want an applied plan", plan, err)
		}
	}
}

func TestCallKeysAreStableAndUnique(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	keys := map[string]bool{}
	for range 2 { // the same saga key in two databases
		var lookups, undos callLog[signup]
		lookup := func(_ context.Context, s signup, call saga.Invocation) (signup, error) {
			if lookups.add(s, call) < 3 {
				return signup{}, errors.New("the provider is down")
			}
			return lookedUp, nil
		}
		refuse := func(context.Context, signup, saga.Invocation) (int, error) {
			return 0, bus.Refuse("full", errors.New("no room"))
		}
		app := startSignup(t, signupSaga(
			saga.Step[signup]{Name: "lookup", Do: saga.Call(lookup, takeResult), Undo: saga.Call(undos.record, nil)},
			saga.Step[signup]{Name: "admit", Do: saga.Call(refuse, nil), Pivot: true}))
		awaitRow(t, app, "daybook.sagas WHERE state = 'compensated'")
		_, calls := lookups.all()
		states, undone := undos.all()
		if len(calls) != 3 || calls[0] != calls[2] || len(undone) != 1 || undone[0].Undoes != calls[0].Key || states[0] != lookedUp {
			t.Fatalf("got calls %v and undos %v of %v, want three equal calls and one undo that has their key and result", calls, undone, states)
		}
		keys[calls[0].Key], keys[undone[0].Key] = true, true
		e, err := admin.Explain(t.Context(), app.Pool, "signup", "42")
		if err != nil || e.Commands[0].Type != "saga.signup.v1.lookup" || e.Commands[0].Target != calls[0].Key {
			t.Errorf("got %+v, %v; want a command with the key as its target", e.Commands, err)
		}
	}
	if len(keys) != 4 {
		t.Errorf("got the keys %v, want four", keys)
	}
}

func TestStepRetryCountsTheCallsOfItsFunction(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	var lookups, undos callLog[signup]
	failing := func(log *callLog[signup]) saga.Command[signup] {
		return saga.Call(func(_ context.Context, s signup, call saga.Invocation) (int, error) {
			log.add(s, call)
			return 0, errors.New("the provider is down")
		}, nil, bus.WithLimit(&bus.Limit{Concurrency: 1}))
	}
	app := startSignup(t, saga.Define(saga.Process[signup]{
		Name: "signup", Version: 1, Events: CustomerType.Catalog(), UndoRetry: saga.Retry{Attempts: 3, Base: time.Millisecond},
		Start: saga.StartOn(func(e saga.Event[Registered]) signup { return signup{Customer: e.Payload.Customer} }),
		Steps: []saga.Step[signup]{
			{Name: "lookup", Do: failing(&lookups), Undo: failing(&undos), Retry: saga.Retry{Attempts: 10, Base: time.Millisecond, Cap: time.Millisecond}},
		},
	}))
	awaitRow(t, app, "daybook.sagas WHERE stuck = 'compensation_failed'")
	for want, log := range map[int]*callLog[signup]{10: &lookups, 3: &undos} {
		if _, calls := log.all(); len(calls) != want || calls[0] != calls[want-1] {
			t.Errorf("got the calls %v, want %d with one key", calls, want)
		}
	}
}

func TestBufferedCallResultIsEncryptedAndErased(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	erased := lookedUp
	erased.Phone = privacy.ErasedFor("customer-42")
	for name, want := range map[string]signup{"buffered": lookedUp, "buffered by an earlier release": lookedUp, "forgotten": erased} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var next callLog[signup]
			paused := make(chan struct{})
			lookup := func(ctx context.Context, _ signup, _ saga.Invocation) (signup, error) {
				select {
				case <-paused:
				case <-ctx.Done():
				}
				return lookedUp, ctx.Err()
			}
			app := startSignup(t, signupSaga(
				saga.Step[signup]{Name: "lookup", Do: saga.Call(lookup, takeResult), NothingToUndo: "reads only"},
				saga.Step[signup]{Name: "admit", Do: saga.Call(next.record, nil), Pivot: true}))
			awaitRow(t, app, "daybook.sagas")
			operator, applied := operate(t, app)
			applied(operator.Pause(t.Context(), admin.Of("signup", "42")))
			close(paused)
			awaitRow(t, app, "daybook.saga_inputs")
			requireEncrypted(t, app, lookedUp.Phone)
			var err error
			switch name {
			case "forgotten":
				_, err = app.Forget(t.Context(), "customer-42", "support", "erasure request")
			case "buffered by an earlier release": // which drops the fields that it does not know
				_, err = app.Pool.Exec(t.Context(), `UPDATE daybook.saga_inputs
					SET body = daybook.redacted_field(daybook.redacted_field(body, 'result', '\xc400'), 'content_type', '\xa0')`)
			}
			if err != nil {
				t.Fatal(err)
			}
			applied(operator.Resume(t.Context(), admin.Of("signup", "42"), false))
			awaitRow(t, app, "daybook.sagas WHERE state = 'completed'")
			if states, _ := next.all(); len(states) != 1 || states[0] != want {
				t.Errorf("the next step got %+v, want %+v", states, want)
			}
			requireEncrypted(t, app, lookedUp.Phone)
		})
	}
}

// requireEncrypted fails the test if any payload in the store contains text.
func requireEncrypted(t *testing.T, app *daybooktest.App, text string) {
	t.Helper()
	for _, table := range inventory.Tables() {
		for _, column := range table.Columns.Of(inventory.Payload) {
			sql := "SELECT count(*) FROM (SELECT " + column + "::text FROM daybook." + table.Name + ") x(value) WHERE strpos(value, $1) + strpos(value, $2) > 0"
			if n := livetest.QueryValue[int](t, app.Pool, sql, text, hex.EncodeToString([]byte(text))); n > 0 {
				t.Errorf("%s.%s: got %d rows with a personal value, want none", table.Name, column, n)
			}
		}
	}
}

func TestOperatorSuppliesAnOversizedResult(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	var next callLog[signup]
	lookup := func(context.Context, signup, saga.Invocation) (signup, error) {
		return signup{Customer: "customer-42", Note: strings.Repeat("x", 1<<20)}, nil
	}
	app := startSignup(t, signupSaga(
		saga.Step[signup]{Name: "lookup", Do: saga.Call(lookup, takeResult), Pivot: true},
		saga.Step[signup]{Name: "admit", Do: saga.Call(next.record, nil)}))
	awaitRow(t, app, "daybook.sagas WHERE stuck_text LIKE '%more than 1 MiB%'")
	operator, applied := operate(t, app)
	applied(operator.Answer(t.Context(), admin.Of("signup", "42"), "lookup",
		admin.HandAnswer{Type: "result", Payload: []byte(`{"Customer": "customer-42", "Note": "by hand"}`)}))
	awaitRow(t, app, "daybook.sagas WHERE state = 'completed'")
	if states, _ := next.all(); len(states) != 1 || states[0].Note != "by hand" {
		t.Errorf("the next step got %+v, want the operator's result", states)
	}
}

func TestCallOnRedriveKeepsTheKeyAndSeesAnErasure(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	var mails callLog[string]
	app := startSignup(t, saga.CallOn("welcome", CustomerType.Catalog(), func(_ context.Context, e saga.Event[Registered], call saga.Invocation) error {
		if mails.add(e.Stream.ID+" "+e.Payload.Email, call); e.Payload.Email != privacy.ErasedFor("customer-42") {
			return bus.Permanent(errors.New("the mailbox is full"))
		}
		return nil
	}))
	awaitRow(t, app, "daybook.letters WHERE state = 'parked'")
	requireEncrypted(t, app, "ada@example.com")
	if _, err := app.Forget(t.Context(), "customer-42", "support", "erasure request"); err != nil {
		t.Fatal(err)
	}
	var letter uuid.UUID
	letters, err := letteradmin.New(app.Pool, deadletter.Config{})
	if err = errors.Join(err, app.Pool.QueryRow(t.Context(), "SELECT letter FROM daybook.letters").Scan(&letter)); err != nil {
		t.Fatal(err)
	}
	if _, err := letters.Redrive(t.Context(), deadletter.One(letter), deadletter.Options{Actor: "operator", Reason: "test"}); err != nil {
		t.Fatal(err)
	}
	awaitRow(t, app, "daybook.saga_commands WHERE state = 'done'")
	got, calls := mails.all()
	if got[0] != "42 ada@example.com" || got[len(got)-1] != "42 "+privacy.ErasedFor("customer-42") || len(slices.Compact(calls)) != 1 {
		t.Errorf("got mails %q with keys %v, want the address and then its erasure under one key", got, calls)
	}
}

func TestReplyWithoutTargetIsParkedUnderItsOwnKey(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	type notify struct{ N int }
	reactor := saga.NewReactor("notify", CustomerType.Catalog(), saga.WhenEach(func(_ saga.Event[Registered], send func(string, any)) {
		send("a", notify{1})
		send("", notify{2})
	}))
	app := startSignup(t, reactor, func(app *daybook.App) {
		daybook.Handle(app, "notify", func(context.Context, string, notify) (bus.Reply, error) {
			return bus.Reply{}, bus.Permanent(errors.New("undeliverable"))
		}, bus.WithoutKey())
	})
	awaitRow(t, app, "daybook.letters HAVING count(*) = 2")
	keys := livetest.QueryColumn[string](t, app.Pool, "SELECT replace(sequence, causation_id, 'its ID') FROM daybook.letters ORDER BY 1")
	if !slices.Equal(keys, []string{"a", "its ID"}) {
		t.Errorf("got the keys %q, want the target, and the ID of the command without one", keys)
	}
}

func TestSendChangedToCallIsReported(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	type admit struct{}
	var calls callLog[signup]
	register := func(app *daybook.App) {
		daybook.Handle(app, "admit", func(context.Context, string, admit) (bus.Reply, error) {
			return bus.Reply{}, bus.Permanent(errors.New("closed"))
		}, bus.WithoutKey(), bus.CallsOut())
	}
	send := saga.Send(func(signup) (string, admit) { return "", admit{} })
	keyset := filepath.Join(t.TempDir(), "keyset.json")
	livetest.Check(t, privacy.AddLocalKey(keyset))
	cfg := daybook.Config{Privacy: privacy.Config{KMS: privacy.LocalKeyset(keyset)}}
	app := startSignupWith(t, cfg, signupSaga(saga.Step[signup]{Name: "admit", Do: send, Pivot: true}), register)
	awaitRow(t, app, "daybook.sagas WHERE stuck <> ''")

	changed := daybook.New(app.Pool, cfg)
	defer changed.Close()
	daybook.Aggregate(changed, CustomerType)
	changed.Sagas(signupSaga(saga.Step[signup]{Name: "admit", Do: saga.Call(calls.record, nil), Pivot: true}))
	_, err := changed.Open(t.Context())
	apptest.WantError(t, err, "saga-steps-changed", "between Send and Call")
}

func TestCallsRefuseStrangersAndOptions(t *testing.T) {
	t.Parallel()
	var calls callLog[signup]
	def := signupSaga(saga.Step[signup]{Name: "admit", Do: saga.Call(calls.record, nil), Pivot: true})
	b := buses.New(buses.Config{})
	if err := dispatch.HandleCalls(b, def); err != nil {
		t.Fatal(err)
	}
	_, err := b.Dispatch(t.Context(), bus.Command{Type: "saga.signup.v1.admit", Target: uuid.NewString(), Payload: signup{}})
	if states, _ := calls.all(); !errors.As(err, new(*bus.InvalidCommandError)) || len(states) > 0 {
		t.Errorf("got %v and %d calls for a command that no saga sent, want it rejected", err, len(states))
	}
	withCodec := signupSaga(saga.Step[signup]{Name: "other", Do: saga.Call(calls.record, nil, bus.EncodedAs(eventstore.JSON)), Pivot: true})
	if err := dispatch.HandleCalls(b, withCodec); err == nil || !strings.Contains(err.Error(), "except WithLimit") {
		t.Errorf("got %v, want an error about the option", err)
	}
}
