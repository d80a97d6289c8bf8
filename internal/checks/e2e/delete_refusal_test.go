package e2e_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/privacy/erasure"
	"github.com/daybook-go/daybook/internal/base/inner"
	"github.com/daybook-go/daybook/internal/ops/overview"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/projection/admin"
	"github.com/daybook-go/daybook/saga"
	sagaadmin "github.com/daybook-go/daybook/saga/admin"
)

func TestDeleteStreamRefusesStreamOfUnfinishedSaga(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	type Filed struct{ For string }
	type Reviewed struct{}
	fx, ctx := privacyFixture{T: t, pool: pgtest.New(t)}, t.Context()
	app, filings := fx.newNoteApp(), eventstore.NewCatalog(eventstore.TypeOf[Filed]("case.filed"), eventstore.TypeOf[Reviewed]("case.reviewed"))
	jot := func(text string) func(Filed) (string, Jot) {
		return func(f Filed) (string, Jot) { return f.For, Jot{text + f.For} }
	}
	never := saga.KeyOf(func(saga.Event[Reviewed]) string { return "never" })
	app.Sagas(saga.Define(saga.Process[Filed]{
		Name: "review", Version: 1, Events: filings,
		Start: saga.StartOn(func(e saga.Event[Filed]) Filed { return e.Payload }),
		Steps: []saga.Step[Filed]{{Name: "ask", Do: saga.Send(jot("ask ")), Undo: saga.Send(jot("undo ")), Deadline: time.Hour,
			Succeeded: []saga.Answer[Filed]{saga.OnKey(never, func(f Filed, _ saga.Event[Reviewed]) Filed { return f })}}},
	}))
	apptest.Start(t, app.App)
	add := func(category, id string, data eventstore.EventData, err error) {
		livetest.Check(t, err)
		_, err = app.Store().Append(ctx, eventstore.To(eventstore.StreamID{Category: category, ID: id}, eventstore.NoStream, data))
		livetest.Check(t, errors.Join(err, app.WaitIdle(fx.longContext())))
	}
	for id, person := range map[string]string{"1": "ann", "2": "bob"} {
		data, err := filings.Encode(Filed{person})
		add("case", id, data, err)
	}
	add("other", "ann", eventstore.EventData{Type: "other", Data: []byte("{}")}, nil)
	start := func(stream string) error {
		return app.Erasures().Start(ctx, erasure.Request{Stream: stream, Actor: "support", Reason: "ticket 7"})
	}

	apptest.WantError(t, start("case-1"), `(review "1")`, "daybook saga cancel")
	apptest.WantError(t, start("note-ann"), `(review "1")`, "daybook saga cancel")
	livetest.Check(t, start("other-ann")) // it only shares the target's ID

	_, err := sagaadmin.Operator{DB: fx.pool, Actor: "support", Reason: "deleted"}.Cancel(ctx, sagaadmin.Of("review", "1"))
	livetest.Check(t, err)
	livetest.Until(t, fx.pool, "the stream accepts the compensation", "SELECT state = 'compensated' FROM daybook.sagas WHERE key = '1'")
	livetest.Check(t, errors.Join(start("case-1"), start("note-ann")))

	// A restore must repeat a deletion, and that deletion must be resumable.
	_, err = app.Erasures().Import(ctx, strings.NewReader(`{"stream": "note-bob", "actor": "support", "reason": "ticket 7"}`))
	livetest.Check(t, err)
	wantFindings(t, fx.deleteNotes(app, "bob").Findings(), "deletion-unchecked:saga-review")
}

func TestDeletionNamesRemedyForRemovedView(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	fx, ctx := privacyFixture{T: t, pool: pgtest.New(t)}, t.Context()
	before, views := fx.newNoteApp(noteView("removed", false, allNotes)), admin.New(fx.pool, "")
	apptest.Start(t, before.App)
	fx.jot(before, "ann")
	livetest.Check(t, before.WaitIdle(fx.longContext()))
	before.Close()
	livetest.Exec(t, fx.pool, "UPDATE daybook.projection_versions SET seen_until = now()")
	app := fx.newNoteApp()
	fx.jot(app, "bob") // the view never processes this stream
	livetest.Check(t, errors.Join(app.Erasures().Start(ctx, deletionOf("ann")), app.Erasures().Start(ctx, deletionOf("bob"))))
	const remedy = "run `daybook projection pause removed`, then `daybook projection drop removed 1`"
	fx.awaitPending(remedy)

	apptest.Start(t, app.App)
	var status erasure.Status
	livetest.Eventually(t, "the rebuild waits", func() bool {
		var err error
		status, _, err = inner.Of(app.Erasures()).OldestDeletion(ctx)
		livetest.Check(t, err)
		pending := fmt.Sprint(status.Pending)
		if strings.Contains(pending, "events are removed") && status.Events != 1 {
			t.Fatalf("got %+v, want 1 removed event", status)
		}
		return strings.Contains(pending, "is rebuilding") && !strings.Contains(pending, "copies have yet to be found")
	})
	reading, err := overview.Read(ctx, fx.pool, "")
	if all := fmt.Sprint(reading.Problems); err != nil || strings.Contains(all, "--cancel") || !strings.Contains(status.Pending[0], remedy) {
		t.Errorf("pending %q; status %s, %v", status.Pending, all, err)
	}
	livetest.Check(t, errors.Join(views.Pause(ctx, "removed", 1), views.Drop(ctx, "removed", 1)))
	fx.awaitErasures()
}
