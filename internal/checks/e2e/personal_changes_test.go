package e2e_test

import (
	"errors"
	"strings"
	"testing"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/aggregatetest"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/privacy"
	"github.com/daybook-go/daybook/eventstore/privacy/erasure"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

type untaggedJoin struct{ Member, Email string }

// appendAs starts a release whose only event type is E, and appends event.
func appendAs[E any](fx privacyFixture, id string, event E, accept ...string) error {
	app := daybook.New(fx.pool, daybook.Config{Privacy: privacy.Config{KMS: privacy.LocalKeyset(fx.keyset)}, Accept: accept})
	defer app.Close()
	events := eventstore.NewCatalog(eventstore.TypeOf[E]("member.joined"))
	members := daybook.Aggregate(app, aggregate.Define("member", func(n int, _ E) int { return n + 1 }, events))
	err := app.Migrate(fx.Context())
	if err == nil {
		_, err = members.Handle(fx.Context(), id, func(int) ([]E, error) { return []E{event}, nil })
	}
	return err
}

func mustAppendAs[E any](fx privacyFixture, id string, event E) {
	fx.Helper()
	livetest.Check(fx, appendAs(fx, id, event))
}

func TestRemovedPersonalTagIsRefused(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	fx := newPrivacyFixture(t)
	mustAppendAs(fx, "ann", memberJoined(annJoins))
	if err := appendAs(fx, "ann", untaggedJoin(annJoins)); err == nil || !strings.Contains(err.Error(), "field Email is personal") {
		t.Errorf("removing the tag: got %v, want an error about the field Email", err)
	}
	type publicJoin struct {
		Member string
		Email  string `privacy:"public"`
	}
	mustAppendAs(fx, "ann", publicJoin(annJoins))
}

func TestRollbackPastATagStoresNoClearText(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	fx := newPrivacyFixture(t)
	mustAppendAs(fx, "bob", untaggedJoin{"bob", emailOf("bob")})
	mustAppendAs(fx, "cat", memberJoined{"cat", emailOf("cat")})

	err := appendAs(fx, "ann", untaggedJoin{"ann", emailOf("ann")})
	if apptest.WantError(t, err, "untaggedJoin.Email is personal in another release"); !errors.Is(err, eventstore.ErrNewerVersion) {
		t.Errorf("got %v, want ErrNewerVersion", err)
	}
	mustAppendAs(fx, "ann", untaggedJoin{Member: "ann"})
	fx.wantEmailIn(fx.dumpTables(), "ann", "")

	livetest.Check(t, appendAs(fx, "ann", untaggedJoin{"ann", emailOf("ann")}, "personal-tag-lost:member.joined"))
	fx.wantEmailIn(fx.dumpTables(), "ann", "events.data")
}

// The event has no address, so only the saga's state and the command have gained a tag.
func TestRollbackPastATagHoldsSagasAndRefusesCommands(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	type invite struct{ Guest, Contact string }
	type taggedInvite struct {
		Guest   string `privacy:"subject"`
		Contact string `privacy:"personal"`
	}
	fx := newPrivacyFixture(t)
	untagged := func() cardApp {
		app := fx.newApp()
		registerInvites(app, func(e Enrolled) invite { return invite{e.Person, e.Email} })
		return fx.start(app)
	}
	tagged := func() cardApp {
		app := fx.newApp()
		registerInvites(app, func(e Enrolled) taggedInvite { return taggedInvite{e.Person, e.Email} })
		return fx.start(app)
	}
	for _, deploy := range []func() cardApp{untagged, tagged} {
		app := deploy()
		livetest.Check(t, app.WaitIdle(fx.longContext()))
		app.Close()
	}

	app := untagged()
	if _, err := app.Enqueue(t.Context(), "desk", invite{"ann", emailOf("ann")}); !errors.Is(err, eventstore.ErrNewerVersion) {
		t.Errorf("Enqueue: got %v, want ErrNewerVersion", err)
	}
	fx.enrol(app, "ann")
	livetest.Until(t, fx.pool, "the saga waits for newer code", "SELECT EXISTS (SELECT FROM daybook.processes WHERE workers::text LIKE '%invite.Contact is personal%')")
	fx.wantEmailIn(fx.dumpTables(), "ann", "stream_snapshots.data")
	app.Close()

	livetest.Check(t, tagged().WaitIdle(fx.longContext()))
	if n := livetest.QueryValue[int](t, fx.pool, "SELECT count(*) FROM daybook.sagas WHERE state = 'completed'"); n != 1 {
		t.Errorf("%d instances have completed under the tagged release, want 1", n)
	}
}

func TestUntaggedFieldOfASecondEventIsRefused(t *testing.T) {
	t.Parallel()
	type (
		address string
		moved   struct{ Email *address }
		listed  struct {
			Email string `privacy:"public"`
		}
		call struct {
			Person string `privacy:"subject"`
			Phone  string `privacy:"personal"`
		}
		called struct{ Phone string }
	)
	app := newPrivacyFixture(t).newApp()
	events := eventstore.NewCatalog(eventstore.TypeOf[moved]("moved"), eventstore.TypeOf[listed]("listed"), eventstore.TypeOf[called]("called"))
	desks := daybook.Aggregate(app.App, aggregate.Define("desk", func(n int, _ any) int { return n }, events))
	daybook.Command(app.App, "call", desks, func(c call, _ int) ([]any, error) { return []any{called{c.Phone}}, nil })
	err := app.Migrate(t.Context())
	apptest.WantError(t, err, `event "moved": field e2e_test.moved.Email is personal in e2e_test.`, `event "called": field e2e_test.called.Phone`)
	if strings.Contains(err.Error(), "listed") {
		t.Errorf("the error names a public field: %v", err)
	}

	scenario := &fatalRecorder{TB: t}
	events = eventstore.Join(cardEvents, eventstore.NewCatalog(eventstore.TypeOf[moved]("moved")))
	aggregatetest.For(scenario, aggregate.Define("card", func(n int, _ any) int { return n }, events))
	apptest.WantError(t, scenario.err, "moved.Email is personal")
}

func TestForgetCountsEventsFromBeforeTheTags(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	fx := newPrivacyFixture(t)
	mustAppendAs(fx, "ann", untaggedJoin(annJoins))
	mustAppendAs(fx, "of-ann", untaggedJoin(annJoins))
	mustAppendAs(fx, "bob", untaggedJoin{"bob", emailOf("bob")})
	mustAppendAs(fx, "of-ann", memberJoined(annJoins))
	if status := fx.forget(fx.newApp(), "ann"); status.Events != 1 || status.Unencrypted != 2 {
		t.Errorf("got %+v, want 1 erased and 2 unencrypted events", status)
	}
}

func TestWaitIdleWaitsForErasures(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	fx := newPrivacyFixture(t)
	app := fx.start(fx.newApp(cardView("async", 1, false)))
	fx.enrol(app, "ann")
	livetest.Check(t, app.WaitIdle(fx.longContext()))
	livetest.Check(t, app.Erasures().Start(t.Context(), erasure.Request{Subject: "ann", Actor: "support", Reason: "test"}))
	livetest.Check(t, app.WaitIdle(fx.longContext()))
	fx.wantEmailIn(fx.dumpTables(), "ann", "")
}
