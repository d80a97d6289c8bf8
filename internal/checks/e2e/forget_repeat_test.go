package e2e_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/privacy"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/snapshot"
)

func (fx privacyFixture) wantErasureFindings(app *daybook.App, want string) {
	fx.Helper()
	if got := strings.Join(fx.erasureFindingIDs(app), " "); got != want {
		fx.Errorf("findings %q, want %q", got, want)
	}
}

func (fx privacyFixture) awaitRepetition() {
	fx.Helper()
	livetest.Until(fx, fx.pool, "the workers repeat the erasure", "SELECT completed_at > first_completed_at IS TRUE FROM daybook.erasures")
}

// wantOutdated checks whether the only erasure is outdated, or has been repeated.
func wantOutdated(t *testing.T, app *daybook.App, want bool) {
	t.Helper()
	var got []bool
	for status, err := range app.Erasures().All(t.Context()) {
		livetest.Check(t, err)
		got = append(got, !status.FirstCompletedAt.IsZero())
	}
	if len(got) != 1 || got[0] != want {
		t.Errorf("the erasures are outdated: %v, want %t", got, want)
	}
}

func TestWorkersRepeatTheErasureOfAnEarlierRelease(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	fx := newPrivacyFixture(t)
	deploy := func() cardApp {
		return fx.start(fx.newApp(cardView("async", 1, false), visitLog("joined", true, "SELECT email FROM readmodels.async WHERE key = $1"),
			visitLog("unrelated", true, "NULL")))
	}
	app := deploy()
	fx.enrol(app, "ann")
	fx.visit(app, "ann")
	first := fx.forget(app, "ann")
	if again := fx.forget(app, "ann"); !again.CompletedAt.Equal(first.CompletedAt) {
		t.Errorf("an up-to-date erasure was repeated: %+v", again)
	}
	app.Close()
	livetest.Exec(t, fx.pool, "UPDATE daybook.erasures SET projections = '{}', readers = '{}', outside = NULL, tags_at_scan = NULL, checked_tags = NULL")
	livetest.Exec(t, fx.pool, "UPDATE joined_v1.joined SET email = $1", emailOf("ann"))
	livetest.Exec(t, fx.pool, "UPDATE readmodels.async_v1 SET email = '[erased]'")
	fx.awaitPending("a worker will repeat it")

	app = deploy()
	fx.awaitRepetition()
	if got := livetest.QueryValue[string](t, fx.pool, "SELECT email FROM readmodels.async"); got != privacy.ErasedFor("ann") {
		t.Errorf("the view has %q, want the erased value with its suffix", got)
	}
	fx.wantEmailIn(fx.dumpTables(), "ann", "")
	fx.wantErasureFindings(app.App, "erasure-unchecked:unrelated")
}

func TestWorkersRepeatAnErasureAfterANewTag(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	type before struct {
		Member string `privacy:"subject"`
		Name   string `privacy:"personal"`
		Email  string
	}
	type after struct {
		Member string `privacy:"subject"`
		Name   string `privacy:"personal"`
		Email  string `privacy:"personal"`
	}
	fx := newPrivacyFixture(t)
	app, members := deployMembers(fx, func(e before) Card { return Card{Email: e.Email} })
	_, err := members.Handle(t.Context(), "1", func(Card) ([]before, error) { return []before{{"ann", "Ann", emailOf("ann")}}, nil })
	livetest.Check(t, err)
	first := fx.forget(app, "ann")
	livetest.Check(t, members.Snapshots().Rebuild(t.Context(), "1"))
	fx.wantEmailIn(fx.dumpTables(), "ann", "events.data members_v1.email stream_snapshots.data")
	app.Close()

	app, _ = deployMembers(fx, func(e after) Card { return Card{Email: e.Email} })
	fx.awaitRepetition()
	fx.wantEmailIn(fx.dumpTables(), "ann", "events.data")
	again, err := app.Forget(fx.longContext(), "ann", "another", "again")
	if !errors.Is(err, daybook.ErrFinding) || !strings.HasPrefix(fmt.Sprint(again.NotErased), "[field Email of") {
		t.Errorf("got %+v, %v, want ErrFinding with the field Email not erased", again, err)
	}
	if again.Request != first.Request || !again.FirstCompletedAt.Equal(first.CompletedAt) {
		t.Errorf("the audit record is %+v, and was %+v", again, first)
	}
	fx.wantErasureFindings(app.App, "erasure-incomplete")
}

func TestRenamedTypeOutdatesErasuresOnlyWithANewTag(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	type untagged struct {
		Member, Email string
		Name          string `privacy:"public"`
	}
	type tagged struct {
		Member string `privacy:"subject"`
		Name   string `privacy:"personal"`
		Email  string
	}
	type moreTagged struct {
		Member string `privacy:"subject"`
		Name   string `privacy:"personal"`
		Email  string `privacy:"personal"`
	}
	type types = []eventstore.AnyEventType
	joined, renamed := eventstore.TypeOf[tagged]("member.joined"), eventstore.RenamedFrom("member.joined")
	for name, c := range map[string]struct {
		before, after types
		outdated      bool
	}{
		"rename":             {types{joined}, types{eventstore.TypeOf[tagged]("member.added", renamed)}, false},
		"rename and new tag": {types{joined}, types{eventstore.TypeOf[moreTagged]("member.added", renamed)}, true},
		"merge with an untagged type": {
			types{joined, eventstore.TypeOf[untagged]("member.added")}, types{eventstore.TypeOf[tagged]("member.added", renamed)}, true,
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			fx := newPrivacyFixture(t)
			deploy := func(events types) (cardApp, *aggregate.Repository[Card, any]) {
				app := daybook.New(fx.pool, daybook.Config{Privacy: privacy.Config{KMS: privacy.LocalKeyset(fx.keyset)}})
				t.Cleanup(app.Close)
				members := daybook.Aggregate(app, aggregate.Define("member", func(c Card, _ any) Card { return c }, eventstore.NewCatalog(events...)))
				return fx.start(cardApp{App: app}), members
			}
			app, members := deploy(c.before)
			_, err := members.Handle(t.Context(), "1", func(Card) ([]any, error) { return []any{tagged{"ann", "Ann", emailOf("ann")}}, nil })
			livetest.Check(t, err)
			fx.forget(app, "ann")
			for range 2 { // a restart must not change the result
				app.Close()
				app, _ = deploy(c.after)
				wantOutdated(t, app.App, c.outdated)
			}
		})
	}
}

// deployMembers starts a strict App with an aggregate and a view of the event E.
func deployMembers[E any](fx privacyFixture, card func(E) Card) (cardApp, *aggregate.Repository[Card, E]) {
	app := daybook.New(fx.pool, daybook.Config{Privacy: privacy.Config{KMS: privacy.LocalKeyset(fx.keyset)}})
	fx.Cleanup(app.Close)
	events := eventstore.NewCatalog(eventstore.TypeOf[E]("member.joined"))
	members := daybook.Aggregate(app, aggregate.Define("member", func(_ Card, e E) Card { return card(e) }, events), app.Snapshots(snapshot.Every(1)))
	app.Project(projection.View[string, Card]{Name: "members", Version: 1, Events: events, Folds: []projection.Fold[string, Card]{
		projection.On(projection.ByStream, func(_ Card, e projection.Event[E]) Card { return card(e.Payload) }),
	}})
	return fx.start(cardApp{App: app}), members
}
