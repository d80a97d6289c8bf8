package e2e_test

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/saga"
)

func TestForgetRefusesAnotherSpellingOfASubject(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	const id = "6ba7b810-9dad-11d1-80b4-00c04fd430c8"
	fx := newPrivacyFixture(t)
	app := fx.newApp()
	fx.enrol(app, id, "42", "ann", "Ann", "BOB")
	for given, meant := range map[string]string{
		strings.ToUpper(id): id, "{" + id + "}": id, strings.ReplaceAll(id, "-", ""): id, "042": "42", "ann\n": "ann", "bob": "BOB",
	} {
		_, err := app.Forget(t.Context(), given, "support", "test")
		if apptest.WantError(t, err, `pass "`+meant+`"`); !errors.Is(err, eventstore.ErrInvalid) {
			t.Errorf("%q: got %v, want ErrInvalid", given, err)
		}
	}
	if n := livetest.QueryValue[int](t, fx.pool, "SELECT count(*) FROM daybook.erasures"); n != 0 {
		t.Errorf("the refused calls have recorded %d erasures", n)
	}
	for range 2 { // a subject with data of its own is another person
		fx.forget(app, "Ann")
	}
	fx.wantCard(app, "ann", Card{emailOf("ann"), 1})
}

func TestForgetReportsAMaterializedViewOverATableOfOnForget(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	fx, list := newPrivacyFixture(t), mailingList("list", false, true)
	list.Setup = nil
	livetest.Exec(t, fx.pool, "CREATE TABLE list (person text, email text)")
	app := fx.start(fx.newApp(list))
	fx.enrol(app, "ann")
	livetest.Check(t, app.WaitIdle(fx.longContext()))
	livetest.Exec(t, fx.pool, "CREATE MATERIALIZED VIEW report AS SELECT email FROM list")
	_, err := app.Forget(fx.longContext(), "ann", "support", "test")
	apptest.WantError(t, err, "erasure-unchecked:report")

	livetest.Exec(t, fx.pool, "REFRESH MATERIALIZED VIEW report")
	_, err = app.Forget(fx.longContext(), "ann", "support", "test")
	livetest.Check(t, err)
}

func TestForgetReportsADelayedCommandFromBeforeItsTag(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	type remind struct{ Guest, Contact string }
	type taggedRemind struct {
		Guest   string `privacy:"subject"`
		Contact string `privacy:"personal"`
	}
	fx := newPrivacyFixture(t)
	first := fx.start(remindingApp(fx, func(e Enrolled) remind { return remind{e.Person, e.Email} }))
	fx.enrol(first, "ann")
	livetest.Check(t, first.WaitIdle(fx.longContext()))
	first.Close()

	app := fx.start(remindingApp(fx, func(e Enrolled) taggedRemind { return taggedRemind{e.Person, e.Email} }))
	_, err := app.Forget(fx.longContext(), "ann", "support", "test")
	apptest.WantError(t, err, `field Contact of command "card.remind" was stored without encryption`)
}

func remindingApp[C any](fx privacyFixture, remind func(Enrolled) C) cardApp {
	app := fx.newApp()
	daybook.Command(app.App, "card.remind", app.cards, func(C, Card) ([]Enrolled, error) { return nil, nil })
	app.Sagas(saga.After("reminder", time.Hour, cardEvents,
		saga.When(func(e saga.Event[Enrolled]) (string, C) { return "desk", remind(e.Payload) }), saga.Unless()))
	return app
}

func TestMigrateListsTheRemaindersOfAnUpgradedStore(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	fx := newPrivacyFixture(t)
	var log livetest.LogBuffer
	migrate := func(onForget bool, accept ...string) error {
		app := daybook.New(fx.pool, daybook.Config{Accept: accept, Logger: log.Logger()})
		defer app.Close()
		daybook.Command(app, "card.enrol", daybook.Aggregate(app, cardType), Enrol.Decide)
		app.Project(cardView("async", 1, false), mailingList("list", true, onForget))
		app.Publish("cards", apptest.NewRecorder())
		app.Sagas(saga.After("again", time.Hour, cardEvents,
			saga.When(func(e saga.Event[Enrolled]) (string, Enrol) { return "desk", Enrol(e.Payload) }), saga.Unless(), saga.HoldSecond()))
		return app.Migrate(t.Context())
	}
	livetest.Check(t, migrate(false))
	if got := log.String(); !strings.Contains(got, "give it an OnForget") || strings.Contains(got, "deletion-unchecked") {
		t.Errorf("a new store has the log %q, want only the remainders of Forget", got)
	}

	livetest.Exec(t, fx.pool, "INSERT INTO daybook.consumers (consumer, version, kind) VALUES ('outbox-relay', 1, 'relay') ON CONFLICT DO NOTHING")
	livetest.Exec(t, fx.pool, "UPDATE daybook.consumers SET created_at = '2020-01-01'")
	err := migrate(false)
	if apptest.WantError(t, err, `"erasure-unchecked:list"`, `"erasure-unchecked:outbox-relay"`); !errors.Is(err, daybook.ErrFinding) {
		t.Errorf("got %v, want ErrFinding", err)
	}
	livetest.Check(t, migrate(true, "erasure-unchecked:outbox-relay"))

	livetest.Exec(t, fx.pool, "SELECT daybook.start_deletion('card-1', 'support', 'test', NULL)")
	apptest.WantError(t, migrate(true, "erasure-unchecked"), `"deletion-unchecked:saga-again"`, `"deletion-unchecked:outbox-relay"`)
	livetest.Check(t, migrate(true, "erasure-unchecked", "deletion-unchecked"))
}
