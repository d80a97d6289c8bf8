package e2e_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/eventstore/privacy/erasure"
	"github.com/daybook-go/daybook/internal/base/inner"
	"github.com/daybook-go/daybook/internal/ops/erasing"
	"github.com/daybook-go/daybook/internal/ops/letteradmin"
	"github.com/daybook-go/daybook/internal/ops/overview"
	inventory "github.com/daybook-go/daybook/internal/store/schema"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/outbox/deadletter"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/projection/admin"
	"github.com/daybook-go/daybook/projection/window"
	"github.com/daybook-go/daybook/saga"
	"github.com/daybook-go/daybook/snapshot"
)

// The notes of these tests have no personal fields. Their text is an address, so that the helpers of Forget find it.
type (
	Noted    struct{ Text string }
	Jot      Noted
	Complain struct{}
	Notebook struct {
		Email string
		Notes int
	}
)

func (n Notebook) Evolve(e Noted) Notebook          { return Notebook{e.Text, n.Notes + 1} }
func (c Jot) Decide(Notebook) ([]Noted, error)      { return []Noted{Noted(c)}, nil }
func (Complain) Decide(n Notebook) ([]Noted, error) { return nil, errors.New(n.Email + " bounces") }

var (
	noteEvents = eventstore.NewCatalog(eventstore.TypeOf[Noted]("note.noted",
		eventstore.Claims(eventstore.UniqueKey{Name: "email"}, func(e Noted) string { return e.Text })))
	noteType = aggregate.Define("note", Notebook.Evolve, noteEvents)
)

type noteApp struct {
	*daybook.App
	notes *aggregate.Repository[Notebook, Noted]
}

// newNoteApp returns an App without a KMS.
func (fx privacyFixture) newNoteApp(projections ...projection.Definition) noteApp {
	app := daybook.New(fx.pool, daybook.Config{
		Logger: slog.New(slog.NewTextHandler(fx.Output(), nil)), Projections: projection.Config{Attempts: 1},
	})
	fx.Cleanup(app.Close)
	notes := daybook.Aggregate(app, noteType, app.Snapshots(snapshot.Every(1)), aggregate.WithCache(1<<20))
	daybook.Command(app, "note.jot", notes, Jot.Decide)
	daybook.Command(app, "note.complain", notes, Complain.Decide)
	app.Project(projections...)
	return noteApp{app, notes}
}

func (fx privacyFixture) jot(app noteApp, people ...string) {
	fx.Helper()
	for _, person := range people {
		_, err := app.Send(fx.Context(), person, Jot{emailOf(person)})
		livetest.Check(fx, errors.Join(err, app.notes.Snapshots().Rebuild(fx.Context(), person)))
	}
}

func (fx privacyFixture) deleteNotes(app noteApp, person string) erasure.Status {
	fx.Helper()
	status, err := app.DeleteStream(fx.longContext(), noteType.Stream(person), "support", "ticket 7")
	wantErrorForRemains(fx.T, status, err)
	return status
}

func deletionOf(person string) erasure.Request {
	return erasure.Request{Stream: "note-" + person, Actor: "support", Reason: "ticket 7"}
}

func noteView(name string, inline bool, key func(projection.Event[Noted]) string) projection.View[string, Notebook] {
	return projection.View[string, Notebook]{Name: name, Version: 1, Inline: inline, Events: noteEvents, Folds: []projection.Fold[string, Notebook]{
		projection.On(key, func(n Notebook, e projection.Event[Noted]) Notebook { return n.Evolve(e.Payload) }),
	}}
}

func allNotes(projection.Event[Noted]) string { return "all" }

func noteList(name string, declareTables bool) projection.Projection {
	p := visitLog(name, declareTables, "")
	p.Events, p.Handlers[0] = noteEvents, projection.Handle(func(ctx context.Context, _ pgx.Tx, e projection.Event[Noted]) error {
		projection.Queue(ctx, "INSERT INTO "+name+" VALUES ($1, $2)", e.Stream.ID, e.Payload.Text)
		return nil
	})
	return p
}

func wantFindings(t *testing.T, found []daybook.Finding, want string) {
	t.Helper()
	var ids []string
	for _, f := range found {
		ids = append(ids, f.ID())
	}
	if slices.Sort(ids); strings.Join(ids, " ") != want {
		t.Errorf("got findings %v, want %q", found, want)
	}
}

func TestDeleteStreamLeavesNoCopy(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	fx, ctx := privacyFixture{T: t, pool: pgtest.New(t)}, t.Context()
	var app noteApp
	total, list := noteView("total", false, allNotes), noteList("list", true)
	list.OnForget = func(_ context.Context, _ pgx.Tx, subject string) error {
		t.Errorf("OnForget was called for %q", subject)
		return nil
	}
	hourly := window.New(window.Config[Notebook]{Name: "hourly", Version: 1, Events: noteEvents, Windows: window.Tumbling(time.Hour),
		Folds: []window.Fold[Notebook]{window.On(
			func(e projection.Event[Noted]) (string, time.Time) { return e.Payload.Text, time.Unix(1, 0) },
			func(n Notebook, e projection.Event[Noted]) (Notebook, error) { return n.Evolve(e.Payload), nil })},
	})
	app = fx.newNoteApp(total, list, hourly, noteView("inline", true, projection.ByStream), visitLog("unrelated", true, "NULL"),
		visitLog("joined", true, "SELECT email FROM readmodels.inline WHERE key = substr($1, 4)"),
		lookupLog("loaded", func(ctx context.Context, card string) (string, error) {
			loaded, err := app.notes.Load(ctx, strings.TrimPrefix(card, "of-"))
			if errors.Is(err, eventstore.ErrStreamDeleted) {
				return "", nil
			}
			return loaded.State.Email, err
		}))
	app.EventTable("history", 1, visitEvents)
	broker := apptest.NewRecorder()
	app.Publish("notes", broker)
	app.PublishRoute(eventstore.Route{Topic: "mapped", Types: []string{"note.noted"}, Map: func(_ eventstore.StreamID, e eventstore.EventData) (eventstore.EventData, error) {
		return eventstore.EventData{Type: "note.changed", Data: e.Data}, nil
	}}, broker)
	apptest.Start(t, app.App)

	fx.jot(app, "bob", "ann")
	fx.visit(cardApp{App: app.App}, "ann", "bob")
	_, refusal := app.Send(ctx, "ann", Complain{}, bus.WithKey("complaint"))
	_, queued := app.Enqueue(ctx, "ann", Complain{})
	_, err := app.Enqueue(ctx, "ann", Jot{emailOf("ann")})
	livetest.Check(t, errors.Join(err, queued, app.WaitIdle(fx.longContext())))
	last, err := app.Send(ctx, "ann", Jot{emailOf("ann")}, bus.WithKey("last")) // the log ends with this event
	livetest.Check(t, errors.Join(err, app.WaitIdle(fx.longContext())))
	livetest.Exec(t, fx.pool, "UPDATE unrelated_v1.unrelated SET email = 'kept'") // a rebuild would overwrite this marker
	copies := columnsWithEmail(fx.dumpTables(), "ann")
	for _, table := range strings.Fields("events event_tags history_v1 hourly inline_v1 joined list loaded operations outbox outcomes stream_snapshots total_v1") {
		if !slices.ContainsFunc(copies, func(column string) bool { return strings.HasPrefix(column, strings.TrimSuffix(table, "_v1")) }) {
			t.Errorf("%s has no copy to remove: %v (refusal: %v)", table, copies, refusal)
		}
	}
	others := columnsWithEmail(fx.dumpTables(), "bob")

	status := fx.deleteNotes(app, "ann")
	dump := fx.runPGClient("pg_dump", "--data-only")
	fx.wantEmailIn(dump, "ann", "")
	fx.wantDeclared(inventory.DeleteStream, copies)
	fx.wantEmailIn(dump, "bob", strings.Join(others, " ")+" total_v1.email")
	if row, err := total.Get(ctx, fx.pool, "all", projection.AtLeast(last.Token)); err != nil || row != (Notebook{emailOf("bob"), 1}) || status.Events != 3 || !strings.Contains(dump, "kept") {
		t.Errorf("total %+v, %v; status %+v", row, err, status)
	}
	wantFindings(t, status.Findings(), "deletion-unchecked:outbox-relay")

	// Nothing takes the gap or the tombstone for damage.
	_, err = app.Send(ctx, "heir", Jot{emailOf("ann")}) // the unique key is free again
	livetest.Check(t, errors.Join(err, app.WaitIdle(fx.longContext())))
	store, err := app.Open(ctx)
	livetest.Check(t, err)
	defects, err := store.Check(ctx, 10)
	report, verifyErr := admin.New(fx.pool, "").Verify(fx.longContext(), "total", nil)
	reading, readErr := overview.Read(ctx, fx.pool, "")
	if err := errors.Join(err, verifyErr, readErr, app.Migrate(ctx)); err != nil || len(defects) > 0 || report.Different > 0 {
		t.Errorf("defects %v, report %+v, error %v", defects, report, err)
	}
	for _, p := range reading.Problems {
		if p.Severity != overview.Info && !strings.Contains(p.Summary+p.Detail, "deleted stream") {
			t.Errorf("status: %+v", p)
		}
	}
	if again, err := app.Send(ctx, "ann", Jot{emailOf("ann")}, bus.WithKey("last")); err != nil || again.Version != last.Version {
		t.Errorf("duplicate of an earlier command: %+v, %v", again, err)
	}
	livetest.Exec(t, fx.pool, "UPDATE daybook.store SET timeline_start = daybook.log_end(0), outbox_cleaned = 0") // as after a failover
	if livetest.QueryValue[bool](t, fx.pool, "SELECT bool_or(daybook.position_lost(position)) FROM daybook.deleted_events") {
		t.Error("a deleted event counts as lost")
	}
}

func TestDeletedStreamRefusesLoadsAndCommands(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	for _, rangeSize := range []int64{0, 100} {
		t.Run(fmt.Sprint("RangeSize ", rangeSize), func(t *testing.T) {
			t.Parallel()
			fx, ctx := privacyFixture{T: t, pool: pgtest.New(t, pgtest.WithMigrate(postgres.MigrateConfig{RangeSize: rangeSize}))}, t.Context()
			app := fx.newNoteApp()
			apptest.Start(t, app.App)
			for range 12 { // with small ranges, the stream spans many table partitions
				fx.jot(app, "ann")
				livetest.Exec(t, fx.pool, "SELECT daybook.ensure_ranges(3), nextval('daybook.log_position') FROM generate_series(1, 100)")
			}
			other := fx.newNoteApp() // another process, which has cached the state
			_, err := other.notes.Load(ctx, "ann")
			livetest.Check(t, err)
			before := time.Now()
			if _, err := app.DeleteStream(ctx, noteType.Stream("anne"), "support", "typo"); !errors.Is(err, eventstore.ErrStreamNotFound) {
				t.Errorf("a stream that does not exist: got %v", err)
			}
			fx.deleteNotes(app, "ann")

			load := func(app noteApp, opts ...aggregate.LoadOption) error {
				_, err := app.notes.Load(ctx, "ann", opts...)
				return err
			}
			send := func(key string) error {
				_, err := app.Send(ctx, "ann", Jot{"again"}, bus.WithKey(key))
				return err
			}
			_, preloaded := aggregate.Transact(ctx, app.Store(), func(w *aggregate.Work) error {
				if err := app.notes.Preload(w, "ann", "bob"); err != nil {
					return err
				}
				_, err := app.notes.In(w, "ann").State()
				return err
			})
			first, duplicate := send("k"), send("k")
			for name, err := range map[string]error{
				"cached": load(other), "fresh": load(fx.newNoteApp()), "AsOf": load(app, aggregate.AsOf(before)), "AtVersion": load(app, aggregate.AtVersion(1)),
				"FromEvents": load(app, aggregate.FromEvents()), "preloaded": preloaded, "command": first, "duplicate": duplicate,
			} {
				if !errors.Is(err, eventstore.ErrStreamDeleted) {
					t.Errorf("%s: got %v", name, err)
				}
			}
			if !errors.Is(duplicate, aggregate.ErrRefused) {
				t.Errorf("the refusal was not stored: %v", duplicate)
			}
			data, err := noteEvents.Encode(Noted{"again"})
			livetest.Check(t, err)
			for _, expected := range []eventstore.ExpectedVersion{eventstore.AnyVersion, eventstore.NoStream} {
				if _, err := app.Store().Append(ctx, eventstore.To(noteType.Stream("ann"), expected, data)); !errors.Is(err, eventstore.ErrStreamClosed) {
					t.Errorf("append at %v: got %v", expected, err)
				}
			}
			id, err := app.Enqueue(ctx, "ann", Jot{"again"})
			livetest.Check(t, errors.Join(err, app.WaitIdle(fx.longContext())))
			if op, err := app.Queue().Operation(ctx, "", id); err != nil || op.State != bus.OperationRefused || op.Code != "stream_deleted" {
				t.Errorf("queued command: %+v, %v", op, err)
			}
		})
	}
}

// gatedBroker accepts no message until it is closed.
type gatedBroker chan struct{}

func (b gatedBroker) Publish(_ string, messages ...*message.Message) error {
	select {
	case <-b:
		return nil
	case <-messages[0].Context().Done():
		return messages[0].Context().Err()
	}
}

func (gatedBroker) Close() error { return nil }

func TestDeleteStreamWaitsForConsumersAndNamesWhatRemains(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	fx, ctx := privacyFixture{T: t, pool: pgtest.New(t)}, t.Context()
	failing := noteList("failing", true)
	failing.Handlers[0] = projection.Handle(func(_ context.Context, _ pgx.Tx, e projection.Event[Noted]) error {
		return errors.New("no " + e.Payload.Text)
	})
	app, broker := fx.newNoteApp(failing, noteList("undeclared", false), noteView("paused", false, allNotes), visitLog("unrelated", true, "NULL")), make(gatedBroker)
	app.Publish("notes", broker)
	app.Sagas(saga.After("remind", time.Hour, noteEvents, saga.When(func(e saga.Event[Noted]) (string, Jot) { return "desk", Jot(e.Payload) }), saga.Unless()))
	livetest.Check(t, app.Migrate(ctx))
	views := admin.New(fx.pool, "")
	livetest.Check(t, errors.Join(views.Pause(ctx, "paused", 1), views.Pause(ctx, "unrelated", 1)))
	fx.jot(app, "ann")
	livetest.Check(t, app.Erasures().Start(ctx, deletionOf("ann")))
	fx.awaitPending(`"saga-remind" version 1 has yet to process the stream's events: start its workers`)
	apptest.Start(t, app.App)
	fx.awaitPending(`"failing" version 1 has a dead letter`)
	fx.awaitPending(`"outbox-relay" version 2 has yet to process the stream's events: it has a worker, so check the broker`)

	_, err := app.DeleteStream(ctx, noteType.Stream("ann"), "support", "again")
	if apptest.WantError(t, err, "deletion is not complete: consumer", `"paused" version 1 is paused`, `"outbox-relay" version 2 has yet`); !errors.Is(err, erasure.ErrPending) {
		t.Errorf("got %v, want ErrPending", err)
	}
	reading, err := overview.Read(ctx, fx.pool, "")
	if text := fmt.Sprint(reading.Problems); err != nil || !strings.Contains(text, `deletion of note-ann: consumer "failing" version 1 has a dead letter at the stream's partition key: redrive or discard`) {
		t.Errorf("status: %s, %v", text, err)
	}
	if _, err := app.notes.Load(ctx, "ann"); err != nil {
		t.Errorf("a waiting consumer cannot load the aggregate: %v", err)
	}
	if _, err := app.Send(ctx, "ann", Jot{"more"}); !errors.Is(err, eventstore.ErrStreamClosed) {
		t.Errorf("a command during the deletion: got %v", err)
	}

	close(broker)
	letters, err := letteradmin.New(fx.pool, deadletter.Config{})
	livetest.Check(t, err)
	_, err = letters.Discard(ctx, deadletter.Sequence("failing", 1, "", "note-ann"), deadletter.Options{Actor: "support", Reason: "deleted"})
	livetest.Check(t, errors.Join(err, views.Resume(ctx, "paused", 1)))
	fx.awaitErasures()
	wantFindings(t, fx.deleteNotes(app, "ann").Findings(), "deletion-unchecked:outbox-relay deletion-unchecked:saga-remind deletion-unchecked:undeclared")
	fx.wantEmailIn(fx.dumpTables(), "ann", "sagas.data undeclared.email")
}

// runDeleter is a child process that deletes two streams.
func runDeleter(ctx context.Context, w livetest.Worker) error {
	erasures := erasing.New(w.Pool, "")
	return errors.Join(erasures.Start(ctx, deletionOf("ann")), erasures.Start(ctx, deletionOf("cat")), inner.Of(erasures).Run(ctx, w.Pool, nil))
}

func TestDeletionsSurviveKillsAndShareOneRebuild(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	fx := privacyFixture{T: t, pool: pgtest.New(t)}
	total := noteView("total", false, allNotes)
	app := fx.newNoteApp(total)
	apptest.Start(t, app.App)
	fx.jot(app, "bob", "ann", "cat")
	livetest.Check(t, app.WaitIdle(fx.longContext()))
	app.Close()
	livetest.Exec(t, fx.pool, `
CREATE TABLE rebuilds ();
CREATE FUNCTION count_rebuild() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER AS 'BEGIN INSERT INTO public.rebuilds DEFAULT VALUES; RETURN NULL; END';
CREATE TRIGGER count_rebuild AFTER INSERT ON daybook.projection_versions FOR EACH ROW WHEN (NEW.version < 0) EXECUTE FUNCTION count_rebuild()`)
	for _, passed := range []string{"consumers", "consumers keys transactions copies"} {
		child := livetest.Spawn(t, livetest.Child{DB: fx.pool, Role: "deleter"})
		livetest.Until(t, fx.pool, "the deletions pass "+passed, "SELECT count(*) = 2 FROM daybook.erasures WHERE phase <> ALL ($1)", strings.Fields(passed))
		child.Kill()
	}

	restricted := fx
	restricted.pool = livetest.RuntimeRole(t, fx.pool, "daybook")
	livetest.Exec(t, fx.pool, "GRANT ALL ON ALL TABLES IN SCHEMA readmodels TO PUBLIC")
	app = restricted.newNoteApp(total)
	livetest.Start(t, func(ctx context.Context) error { return app.Run(ctx) })
	fx.awaitErasures()
	row, err := total.Get(t.Context(), fx.pool, "all")
	if n := livetest.QueryValue[int](t, fx.pool, "SELECT count(*) FROM rebuilds"); err != nil || row.Notes != 1 || n != 1 {
		t.Errorf("total %+v, %v after %d rebuilds", row, err, n)
	}

	for sql, want := range map[string]string{
		"DELETE FROM daybook.events":                  "permission denied",
		"SELECT daybook.delete_streams('{note-bob}')": "is not being deleted",
	} {
		_, err := restricted.pool.Exec(t.Context(), sql)
		apptest.WantError(t, err, want)
	}
	_, err = fx.pool.Exec(t.Context(), "DELETE FROM daybook.events")
	apptest.WantError(t, err, "events are never changed")
	fx.deleteNotes(app, "bob")
	fx.wantEmailIn(fx.dumpTables(), "bob", "")
}
