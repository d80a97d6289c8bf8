package e2e_test

import (
	"log/slog"
	"strings"
	"testing"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/privacy"
	"github.com/daybook-go/daybook/eventstore/privacy/erasure"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

type untaggedJoin struct{ Member, Email string }

// appendAs starts a release whose only event type is E, appends event, and returns the log of the release.
func appendAs[E any](fx privacyFixture, id string, event E) (string, error) {
	var log strings.Builder
	app := daybook.New(fx.pool, daybook.Config{
		Privacy: privacy.Config{KMS: privacy.LocalKeyset(fx.keyset)}, Logger: slog.New(slog.NewTextHandler(&log, nil)),
	})
	events := eventstore.NewCatalog(eventstore.TypeOf[E]("member.joined"))
	members := daybook.Aggregate(app, aggregate.Define("member", func(n int, _ E) int { return n + 1 }, events))
	err := app.Migrate(fx.Context())
	if err == nil {
		_, err = members.Handle(fx.Context(), id, func(int) ([]E, error) { return []E{event}, nil })
	}
	app.Close()
	return log.String(), err
}

func mustAppendAs[E any](fx privacyFixture, id string, event E) string {
	fx.Helper()
	log, err := appendAs(fx, id, event)
	livetest.Check(fx, err)
	return log
}

func TestRemovedPersonalTagIsRefused(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	fx := newPrivacyFixture(t)
	mustAppendAs(fx, "ann", memberJoined(annJoins))
	if _, err := appendAs(fx, "ann", untaggedJoin(annJoins)); err == nil || !strings.Contains(err.Error(), "field Email is personal") {
		t.Errorf("removing the tag: got %v, want an error about the field Email", err)
	}
	type publicJoin struct {
		Member string
		Email  string `privacy:"public"`
	}
	mustAppendAs(fx, "ann", publicJoin(annJoins))
}

func TestRollbackPastPersonalTagsWarns(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	fx := newPrivacyFixture(t)
	before := mustAppendAs(fx, "ann", untaggedJoin(annJoins)) + mustAppendAs(fx, "ann", memberJoined(annJoins))
	after := mustAppendAs(fx, "ann", untaggedJoin(annJoins))
	if strings.Contains(before, "cannot be erased") || !strings.Contains(after, "cannot be erased") {
		t.Errorf("log before the rollback: %q, after: %q", before, after)
	}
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
