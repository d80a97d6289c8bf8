package e2e_test

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/aggregate/commandhttp"
	"github.com/daybook-go/daybook/daybooktest"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/privacy"
	"github.com/daybook-go/daybook/internal/privacy/keyring"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/saga"
)

func TestUnrelatedPrivacyTagsAreRefusedOnlyByApp(t *testing.T) {
	type (
		event struct {
			Email string `privacy:"mask"`
			Plan  string `privacy:"public"`
			Note  string `private:"personal"`
		}
		command event
		state   event
	)
	events, want := eventstore.NewCatalog(eventstore.TypeOf[event]("noted")), event{"a", "b", "c"}
	encoded, err := events.Encode(want)
	livetest.Check(t, err)
	if plain, err := eventstore.Msgpack.Marshal(want); err != nil || string(plain) != string(encoded.Data) {
		t.Errorf("stored as %q, want %q: %v", encoded.Data, plain, err)
	}
	bus.TypeOf[command]("note") // panics if the bus rejects the type
	notes := saga.Define(saga.Process[state]{
		Name: "notes", Version: 1, Events: events, Start: saga.StartOn(func(e saga.Event[event]) state { return state(e.Payload) }),
		Steps: []saga.Step[state]{{Name: "note", Do: saga.Send(func(s state) (string, command) { return "desk", command(s) }), Pivot: true}},
	})
	livetest.Check(t, notes.Validate())

	app := newPrivacyFixture(t).newApp()
	daybook.Handle(app.App, "note", func(context.Context, string, command) (r bus.Reply, _ error) { return r, nil }, bus.CallsOut())
	app.Sagas(notes)
	apptest.WantError(t, app.Migrate(t.Context()), `event "noted": field Email has the invalid tag`, `command "note": field Email`, `saga "notes": field Email`)
}

func TestKeyringConnectionsCountTowardsMaxConns(t *testing.T) {
	fx := newPrivacyFixture(t)
	t.Setenv(privacy.KeysetEnv, fx.keyset)
	apptest.WantError(t, daybook.New(fx.pool, daybook.Config{MaxConns: 7}).Migrate(t.Context()), "Config.MaxConns: 7", "at least 8")

	pool, conns := apptest.CountConns(t, fx.pool)
	app := daybook.New(pool, daybook.Config{MaxConns: 8, Roles: []daybook.Role{daybook.API}})
	defer app.Close()
	cards := daybook.Aggregate(app, cardType)
	var callers errgroup.Group
	for i := range 64 {
		callers.Go(func() error {
			_, err := cards.Handle(t.Context(), fmt.Sprint(i), Enrol{fmt.Sprint(i), "address"}.Decide)
			return err
		})
	}
	livetest.Check(t, callers.Wait())
	if _, peak := conns.Add(0); peak > 8 {
		t.Errorf("%d connections, want at most 8", peak)
	}
}

func TestPrivacyErrorsOverHTTP(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	fx := newPrivacyFixture(t)
	writer, app := fx.newApp(), fx.newApp()
	fx.enrol(writer, "bob", "eve")
	writer.Close()
	api, err := commandhttp.New(commandhttp.Config{Bus: app.Bus(), Operations: app.Queue(), Caller: commandhttp.Anonymous})
	livetest.Check(t, err)
	defer api.Close()
	commandhttp.Command(api, "POST /cards", commandhttp.Endpoint[Enrol]{To: func(_ *http.Request, e Enrol) string { return "of-" + e.Person }})
	want := func(person string, status int) {
		t.Helper()
		for _, prefer := range []string{"", "respond-async"} {
			body := fmt.Sprintf(`{"Person": %q, "Email": %q}`, person, emailOf(person))
			w, r := httptest.NewRecorder(), httptest.NewRequest(http.MethodPost, "/cards", strings.NewReader(body))
			r.Header = http.Header{"Content-Type": {"application/json"}, "Idempotency-Key": {person + prefer}, "Prefer": {prefer}}
			api.ServeHTTP(w, r)
			if retry := w.Header().Get("Retry-After") != ""; w.Code != status || retry != (status == 503) || strings.Contains(w.Body.String(), emailOf(person)) {
				t.Errorf("%s %s: status %d, want %d: %v %s", person, prefer, w.Code, status, w.Header(), w.Body)
			}
		}
	}
	_, err = keyring.Destroy(t.Context(), fx.pool, "", "ann")
	livetest.Check(t, err)
	want("ann", 422)
	if state := bus.StateOf(app.Send(t.Context(), "of-ann", Enrol{"ann", "address"})); state != bus.OperationRefused {
		t.Errorf("a write for a forgotten subject: got state %v, want refused", state)
	}
	livetest.Exec(t, fx.pool, "UPDATE daybook.subject_keys SET wrapped = 'damaged' WHERE subject = 'eve'")
	want("eve", 500)
	livetest.Exec(t, fx.pool, "ALTER TABLE daybook.subject_keys RENAME wrapped TO away")
	want("bob", 503)
	livetest.Exec(t, fx.pool, "ALTER TABLE daybook.subject_keys RENAME away TO wrapped")
	_, err = app.Send(t.Context(), "of-bob", Enrol{"bob", emailOf("bob")}, bus.WithKey("bob"))
	livetest.Check(t, err)
}

func TestSagaDoesNotActOnSwappedCiphertext(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	app := daybooktest.Start(t, daybook.Config{Sagas: saga.Config{Attempts: 1}}, func(app *daybook.App) {
		daybook.Command(app, "card.enrol", daybook.Aggregate(app, cardType), Enrol.Decide)
		app.Sagas(referralSaga("a"), referralSaga("b"), saga.After("later", time.Hour, cardEvents,
			saga.When(func(e saga.Event[Enrolled]) (string, Enrol) { return e.Payload.Person, Enrol(e.Payload) }), saga.Unless()))
	})
	enrol := func(person, address string) {
		_, err := app.Send(t.Context(), person, Enrol{person, address})
		livetest.Check(t, err)
	}
	enrol("ann", emailOf("ann"))
	enrol("bob", emailOf("bob"))
	app.Settle(t)
	livetest.Exec(t, app.Pool, `
UPDATE daybook.sagas s SET data = o.data FROM daybook.sagas o
 WHERE s.key = 'ann' AND (s.saga, o.saga, o.key) IN (('a', 'a', 'bob'), ('b', 'a', 'ann'), ('later', 'later', 'bob'))`)
	livetest.Exec(t, app.Pool, "UPDATE daybook.timers SET due_at = now(), visible_at = now() WHERE name LIKE '3:ann:%'")
	enrol("guest", "ann")
	livetest.Until(t, app.Pool, "the instances are stuck", "SELECT count(*) = 3 FROM daybook.sagas WHERE strpos(stuck_text, $1) > 0", privacy.ErrTampered.Error())
	if n := livetest.QueryValue[int](t, app.Pool, "SELECT count(*) FROM daybook.saga_commands"); n != 0 {
		t.Errorf("%d commands were sent, want none", n)
	}
}

func TestResultThatCannotBeEncryptedIsLeftOut(t *testing.T) {
	t.Parallel()
	type (
		lookUp   struct{ Index int }
		mistyped struct {
			Member string `privacy:"subject"`
			Email  string `privacy:"personel"`
		}
	)
	results := []any{mistyped(annJoins), map[string]any{"member": &annJoins, "none": nil}, []any{make([]int, 5000), annJoins}}
	app := daybooktest.Start(t, daybook.Config{}, func(app *daybook.App) {
		daybook.Handle(app, "look-up", func(ctx context.Context, _ string, c lookUp) (bus.Reply, error) {
			_, err := aggregate.Transact(ctx, app.Store(), func(*aggregate.Work) error { return nil })
			return bus.Reply{Result: results[c.Index]}, err
		})
	})
	for i := range results {
		if o := enqueueAndWait(t, app, lookUp{i}, fmt.Sprint(i)); o.State != bus.OperationDone || len(o.Result) > 0 || !strings.Contains(o.Reason, "cannot be encrypted") {
			t.Errorf("%T: got operation %+v, want it done without a result", results[i], o)
		}
	}
}
