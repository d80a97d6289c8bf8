package e2e_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore/privacy"
	"github.com/daybook-go/daybook/eventstore/privacy/erasure"
	"github.com/daybook-go/daybook/internal/messaging/delivery"
	"github.com/daybook-go/daybook/internal/ops/erasing"
	"github.com/daybook-go/daybook/internal/projection/projector"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/saga"
)

// These commands have no personal fields, but their refusals quote a card's email address.
type (
	renewCard   struct{}
	inspectCard struct{ Card string }
)

func (renewCard) decide(c Card) ([]Enrolled, error) { return nil, fmt.Errorf("%s owes fees", c.Email) }

// referralSaga returns a saga that panics when another person enrols with an instance's key as their email address. The
// panic message quotes the address in the instance's state.
func referralSaga(name string) saga.Definition {
	return saga.Define(saga.Flow[Enrolled]{
		Name: name, Version: 1, Events: cardEvents,
		Start: saga.StartOn(func(e saga.Event[Enrolled]) Enrolled { return e.Payload }),
		Reactions: []saga.Reaction[Enrolled]{saga.ReactKey(saga.KeyOf(func(e saga.Event[Enrolled]) string { return e.Payload.Email }),
			func(s Enrolled, e saga.Event[Enrolled], _ *saga.Effects) Enrolled {
				if s.Person != e.Payload.Person {
					panic("cannot reward " + s.Email)
				}
				return s
			})},
	})
}

func TestForgetKeepsTheErrorTextsOfOtherSubjects(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	fx := newPrivacyFixture(t)
	app := fx.newApp()
	app.Sagas(referralSaga("referrals"))
	daybook.Command(app.App, "card.renew", app.cards, renewCard.decide)
	daybook.Handle(app.App, "card.inspect", func(ctx context.Context, _ string, i inspectCard) (bus.Reply, error) {
		_, err := aggregate.Transact(ctx, app.Store(), func(w *aggregate.Work) error { return app.cards.In(w, i.Card).Decide(renewCard{}.decide) })
		return bus.Reply{}, err
	}, bus.CallsOut())
	fx.start(app)
	const escaped = `zoë\"` // needs escaping when it is part of a saga's key
	fx.enrol(app, "ann", "anna")
	_, err := app.Send(t.Context(), escaped, Enrol{"ann", emailOf("ann")})
	livetest.Check(t, err)
	livetest.Check(t, app.WaitIdle(fx.longContext()))
	for i, card := range []string{"of-ann", "of-anna", escaped} {
		_, err = app.Send(t.Context(), card, renewCard{}, bus.WithKey(fmt.Sprint("renew", i)))
		apptest.WantError(t, err, "owes fees")
		_, err = app.Enqueue(t.Context(), card, renewCard{})
		livetest.Check(t, err)
		_, err = app.Enqueue(t.Context(), "desk", inspectCard{card}, bus.WithKey(fmt.Sprint("inspect", i)))
		livetest.Check(t, err)
		_, err = app.Send(t.Context(), fmt.Sprint("guest", i), Enrol{"guest", card})
		livetest.Check(t, err)
	}
	livetest.Until(t, fx.pool, "all failures are stored", `
SELECT (SELECT count(*) = 3 FROM daybook.letters) AND (SELECT count(*) = 6 FROM daybook.operations WHERE state = 'refused')`)
	app.Close()
	livetest.Exec(t, fx.pool, "DELETE FROM daybook.outbox WHERE type = 'card.renew'") // simulates the outbox cleanup
	livetest.Exec(t, fx.pool, "UPDATE daybook.consumers SET state = 'stopped', reason = 'disk full'")
	const copies = "letters.errors letters.first_errors operations.reason outcomes.reason stream_snapshots.data"
	before := fx.dumpTables()
	fx.wantEmailIn(before, "ann", copies)
	forget := func(subject string, kept ...string) string {
		fx.forget(app, subject)
		after := fx.dumpTables()
		for _, text := range kept {
			if got, want := strings.Count(after, text), strings.Count(before, text); got != want || want == 0 {
				t.Errorf("after forgetting %s, %q occurs %d times, want %d", subject, text, got, want)
			}
		}
		fx.wantEmailIn(after, "anna", copies)
		return after
	}
	forget("desk", emailOf("ann"), emailOf("anna"), "disk full") // a command target that is not a data subject
	fx.wantEmailIn(forget("ann", emailOf("anna")), "ann", "")
}

func TestForgetRebuildsProjectionsOfATopic(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	for _, catchUp := range []bool{true, false} {
		t.Run(fmt.Sprint("CatchUp=", catchUp), func(t *testing.T) {
			t.Parallel()
			fx, channel := newPrivacyFixture(t), gochannel.NewGoChannel(gochannel.Config{Persistent: true}, nil)
			t.Cleanup(func() { livetest.Check(t, channel.Close()) })
			app, cfg := fx.newApp(), delivery.SubscriptionConfig{Topic: "cards", Group: "club"}
			app.Publish("cards", channel)
			store, err := fx.start(app).Open(t.Context())
			if livetest.Check(t, err); catchUp {
				cfg.CatchUp = livetest.Engine(store).Log()
			}
			topic, err := delivery.NewSubscription(livetest.Engine(store).Outbox(), channel, cfg)
			livetest.Check(t, err)
			projections := []projection.Definition{cardView("async", 1, false), mailingList("called", true, true), mailingList("rebuilt", true, false)}
			livetest.Check(t, projector.Install(t.Context(), fx.pool, projections...))
			runner, err := projector.NewRunner(fx.pool, topic, projection.Config{}, projections...)
			livetest.Check(t, err)
			livetest.Start(t, runner.Run)
			fx.enrol(app, "ann", "bob")
			livetest.Until(t, fx.pool, "all copies exist", `
SELECT (SELECT count(*) FROM readmodels.async) + (SELECT count(*) FROM readmodels.called) + (SELECT count(*) FROM readmodels.rebuilt) = 6`)

			livetest.Exec(t, fx.pool, "UPDATE readmodels.async_v1 SET visits = 7") // a rebuild would overwrite this marker
			if fx.forget(app, "unknown"); livetest.QueryValue[int](t, fx.pool, "SELECT count(*) FROM readmodels.async WHERE visits = 7") != 2 {
				t.Error("an unknown subject caused a rebuild")
			}
			fx.forget(app, "ann")
			dump := fx.dumpTables()
			fx.wantEmailIn(dump, "ann", "")
			fx.wantEmailIn(dump, "bob", "async_v1.email called.email rebuilt.email stream_snapshots.data")
			if got := livetest.QueryValue[string](t, fx.pool, "SELECT email FROM readmodels.async WHERE key = 'of-ann'"); got != privacy.ErasedFor("ann") {
				t.Errorf("the view has %q", got)
			}
		})
	}
}

func TestEraseCopiesChangesOnlyAForgottenSubject(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	fx := newPrivacyFixture(t)
	app := fx.newApp()
	subjects := []string{"bob", "ann", strings.Repeat("x", 127), strings.Repeat("é", 64), strings.Repeat("x", 512)} // the encoded length of these subjects takes one or two bytes
	fx.enrol(app, "bob")
	for i, subject := range subjects {
		_, err := app.Send(t.Context(), "of-bob", Greet{subject, "address"}, bus.WithKey(fmt.Sprint(i)))
		apptest.WantError(t, err, "bounces")
	}
	if !livetest.QueryValue[bool](t, fx.pool, `
SELECT 'search_path=pg_catalog, pg_temp' = ANY (proconfig) AND NOT has_function_privilege('public', oid, 'EXECUTE') FROM pg_proc WHERE proname = 'erase_all_copies'`) {
		t.Error("the function is public, or uses the caller's search_path")
	}
	worker := livetest.RuntimeRole(t, fx.pool, "daybook")
	livetest.Exec(t, worker, "INSERT INTO daybook.erasures (subject, number, actor, reason, requested_at) VALUES ('bob', 1, '', '', now())")
	for _, subject := range []any{"ann", "bob", "", nil} {
		_, err := worker.Exec(t.Context(), "SELECT daybook.erase_all_copies(ARRAY[$1::text])", subject)
		apptest.WantError(t, err, "is not being forgotten")
	}
	for _, subject := range subjects[1:] {
		livetest.Check(t, erasing.New(worker, "").Start(t.Context(), erasure.Request{Subject: subject, Actor: "support", Reason: "test"}))
		livetest.Exec(t, worker, "UPDATE daybook.erasures SET streams = '{card-of-bob}'")
		livetest.Exec(t, worker, "SELECT daybook.erase_all_copies(ARRAY[$1::text])", subject)
	}
	if kept := livetest.QueryColumn[string](t, fx.pool, "SELECT key FROM daybook.outcomes WHERE reason LIKE '%bounces%'"); !slices.Equal(kept, []string{"0"}) {
		t.Errorf("refusals %q are kept, want only that of bob", kept)
	}
}
