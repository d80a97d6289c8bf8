package main

import (
	"context"
	"errors"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/projection/projector"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/outbox"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/saga"
)

// mailer returns a projection that enqueues a message on the topic name for each order, without asking whether it
// replays. It lists each order in the table seen. It fails while broken is set.
func mailer(name string, inline bool, broken *atomic.Bool) projection.Projection {
	handle := func(ctx context.Context, tx pgx.Tx, e projection.Event[apptest.Placed]) error {
		if broken.Load() {
			return errors.New("no template")
		}
		projection.Queue(ctx, `INSERT INTO public.seen VALUES ($1, $2, $3)`, name, e.Stream.ID, projection.Replaying(ctx))
		return outbox.Enqueue(ctx, tx, outbox.Message{Topic: name, Key: e.Stream.ID, Type: "mail"})
	}
	return projection.Projection{Name: name, Version: 1, ForeignTables: true, Effects: projection.FromBeginning, Inline: inline, Events: apptest.Events, Handlers: []projection.Handler{projection.Handle(handle)}}
}

func placed(id string) string {
	return `{"stream":"order-` + id + `","type":"order.placed","data":{"Cents":1}}` + "\n"
}

func TestImportRepeatsNoEffect(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	ctx, source, s := t.Context(), newTransferStore(t), newTransferStore(t)
	livetest.Exec(t, s.pool, `CREATE TABLE public.seen (projection text, id text, replaying boolean)`)
	source.run(placed("before"), "import", "-", "--run-sagas")
	s.run(source.run("", "export"), "import", "-")
	source.run(placed("asked"), "import", "-") // its export has the flag of an imported event

	var broken atomic.Bool
	app := daybook.New(s.pool, daybook.Config{MaxConns: apptest.FewConns, Projections: projection.Config{Attempts: 1}})
	t.Cleanup(app.Close)
	reactor := saga.NewReactor("pay", apptest.Events, saga.When(func(e saga.Event[apptest.Placed]) (string, apptest.Pay) { return e.Stream.ID, apptest.Pay{} }))
	apptest.WithSagas(saga.FromBeginning(apptest.Checkout), reactor)(app)
	app.EventTable("events", 1)
	app.Relay(apptest.NewRecorder())
	app.Project(mailer("mails", false, &broken))
	livetest.Check(t, app.Migrate(ctx))

	// The workers find these events in one batch.
	apptest.PlaceOrder(t, app, "live1")
	wantContains(t, s.run(placed("between"), "import", "-"), "no effects")
	apptest.PlaceOrder(t, app, "live2")
	wantContains(t, s.run(source.run("", "export"), "import", "-", "--run-sagas"), "react to the events: checkout, pay.")
	store, err := app.Open(ctx)
	livetest.Check(t, err)
	for e, err := range store.ReadStream(ctx, eventstore.NewStreamID("order", "between"), eventstore.Range{}) {
		livetest.Check(t, err)
		_, err = store.Append(ctx, eventstore.To(eventstore.NewStreamID("order", "copy"), eventstore.NoStream, e.EventData))
		livetest.Check(t, err)
	}
	apptest.Start(t, app)
	livetest.Check(t, apptest.WaitIdle(t, app))

	broken.Store(true)
	s.run(placed("redriven"), "import", "-")
	livetest.Until(t, s.pool, "the event is parked", `SELECT EXISTS (SELECT FROM daybook.letters WHERE state = 'parked')`)
	broken.Store(false)
	s.run("", "deadletter", "redrive", "--consumer", "mails", "--yes", "--reason=fixed")
	livetest.Until(t, s.pool, "the key is released", `SELECT NOT EXISTS (SELECT FROM daybook.parked)`)
	livetest.Check(t, apptest.WaitIdle(t, app))

	live := []string{"asked", "copy", "live1", "live2"}
	s.wantColumn(`SELECT id FROM public.seen WHERE replaying ORDER BY 1`, "before", "between", "redriven")
	s.wantColumn(`SELECT id FROM public.seen WHERE NOT replaying ORDER BY 1`, live...)
	s.wantColumn(`SELECT key FROM daybook.outbox WHERE topic = 'mails' ORDER BY 1`, live...)
	s.wantColumn(`SELECT key FROM daybook.sagas ORDER BY 1`, live...)
	s.wantColumn(`SELECT DISTINCT right(key, 4) FROM daybook.outbox WHERE topic = 'commands' ORDER BY 1`, "copy", "ive1", "ive2", "sked")
	s.wantColumn(`SELECT aggregate_id FROM readmodels.events WHERE type = 'order.placed' ORDER BY 1`, "asked", "before", "between", "copy", "live1", "live2", "redriven")

	// A new version replays everything. Once it is active, it still tells imported events from new ones.
	next := projection.Projection{Name: "mails", Version: 2, ForeignTables: true, Effects: projection.FromBeginning, Events: apptest.Events, Handlers: []projection.Handler{
		projection.Handle(func(ctx context.Context, tx pgx.Tx, e projection.Event[apptest.Placed]) error {
			return outbox.Enqueue(ctx, tx, outbox.Message{Topic: "mails", Key: e.Stream.ID, Type: "mail"})
		}),
	}}
	newer := apptest.New(t, s.pool, func(app *daybook.App) { app.Project(next); app.Relay(nil) }, daybook.Projections)
	livetest.Check(t, newer.Migrate(ctx))
	apptest.Start(t, newer)
	livetest.Until(t, s.pool, "version 2 is active", `SELECT EXISTS (SELECT FROM daybook.projection_versions WHERE consumer = 'mails' AND version = 2 AND role = 'active')`)
	s.run(placed("later"), "import", "-")
	apptest.PlaceOrder(t, app, "live3")
	livetest.Check(t, apptest.WaitIdle(t, newer))
	s.wantColumn(`SELECT key FROM daybook.outbox WHERE topic = 'mails' ORDER BY 1`, append(live, "live3")...)
}

func TestImportRepeatsNoEffectInHooks(t *testing.T) {
	t.Parallel()
	ctx, source, s := t.Context(), newTransferStore(t), newTransferStore(t)
	source.run(placed("old"), "import", "-", "--run-sagas")
	livetest.Exec(t, s.pool, `CREATE TABLE public.seen (projection text, id text, replaying boolean)`)
	inline := mailer("inline", true, new(atomic.Bool))
	livetest.Check(t, projector.Install(ctx, s.pool, inline))
	handlers := projector.ForStore(inline)
	hook := func(ctx context.Context, tx pgx.Tx, events []eventstore.RecordedEvent) error {
		if err := handlers.Apply(ctx, tx, events); err != nil {
			return err
		}
		var mails []outbox.Message
		for _, e := range events {
			mails = append(mails, outbox.Message{Topic: "hook", Key: e.Stream.ID, Type: "mail"})
		}
		return outbox.Enqueue(ctx, tx, mails...)
	}
	store := livetest.Store(t, s.pool, pgstore.Config{Inline: livetest.InlineFunc(hook)})
	old := livetest.Store(t, source.pool, pgstore.Config{})
	_, err := store.Import(ctx, old.ReadAll(ctx, eventstore.Position{}, eventstore.Filter{}), pgstore.ImportConfig{})
	livetest.Check(t, err)

	// A client that repeats its append after the import still gets a duplicate.
	for e, err := range old.ReadAll(ctx, eventstore.Position{}, eventstore.Filter{}) {
		livetest.Check(t, err)
		_, err = store.Append(ctx, eventstore.To(e.Stream, eventstore.NoStream, e.EventData))
		livetest.Check(t, err)
		_, err = store.Append(ctx, eventstore.To(eventstore.NewStreamID("order", "live"), eventstore.NoStream, e.EventData))
		livetest.Check(t, err)
	}

	// One transaction stores events with and without the flag.
	data, err := apptest.Events.Encode(apptest.Placed{Cents: 1})
	livetest.Check(t, err)
	_, err = store.Import(ctx, func(yield func(eventstore.RecordedEvent, error) bool) {
		for _, id := range []string{"a", "b", "c"} {
			data.ID = uuid.New()
			data.Flags = eventstore.FlagMoved
			if id == "b" {
				data.Flags = 0
			}
			if !yield(eventstore.RecordedEvent{EventData: data, Stream: eventstore.NewStreamID("order", id), Version: 1, RecordedAt: time.Now()}, nil) {
				return
			}
		}
	}, pgstore.ImportConfig{RunEffects: true})
	livetest.Check(t, err)
	s.wantColumn(`SELECT id || ' ' || replaying FROM public.seen ORDER BY 1`, "a true", "b false", "c true", "live false", "old true")
	s.wantColumn(`SELECT topic || ' ' || key FROM daybook.outbox ORDER BY 1`, "hook b", "hook live", "inline b", "inline live")
}

func TestImportWarnsOfRepeatedEffects(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	source, target := newTransferStore(t), newTransferStore(t)
	want := func(warns bool, out string) {
		t.Helper()
		if strings.Contains(out, "also for finished work") != warns {
			t.Errorf("want a warning: %t, got %q", warns, out)
		}
	}
	want(false, source.run(placed("1"), "import", "-", "--run-sagas"))
	file := source.run("", "export")
	part := strings.Split(file, "\n")[1]
	want(false, target.run(file, "import", "-", "--dry-run"))
	want(true, target.run(file, "import", "-", "--run-sagas", "--dry-run"))
	want(true, target.run(part, "import", "-", "--run-sagas", "--dry-run"))
	want(true, target.run(file, "import", "-", "--run-sagas"))
	want(false, target.run(file, "import", "-", "--run-sagas")) // no event is new
}

func TestExportReportsDiscards(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	s := newTransferStore(t)
	s.withTenants(newKeyset(t), func(app *daybook.App, _ *postgres.Store) {
		for _, tenant := range []string{"acme", "bolt", "colt"} {
			livetest.Check(t, app.Tenants().Add(t.Context(), tenant))
			s.run(placed("1"), "import", "-", "--tenant", tenant)
		}
	})
	// The event of the last discard is gone, as after the deletion of its stream.
	livetest.Exec(t, s.pool, `
INSERT INTO daybook.consumers (consumer, version, kind) VALUES ('mails', 1, 'projection'), ('totals', 2, 'projection');
INSERT INTO daybook.discards SELECT 'mails', 1, id, stream_id, version, tenant FROM daybook.events WHERE tenant <> 'colt';
INSERT INTO daybook.discards SELECT 'totals', 2, id, stream_id, version, tenant FROM daybook.events WHERE tenant = 'acme';
INSERT INTO daybook.discards VALUES ('totals', 2, gen_random_uuid(), 'order-colt/2', 1, 'colt')`)
	export := func(args ...string) string {
		return s.run("", append(args, filepath.Join(t.TempDir(), "events.jsonl"))...)
	}
	wantContains(t, export("export"), "2 events", "discarded: mails v1, totals v2.", "daybook deadletter discard")
	wantContains(t, export("tenant", "export", "bolt"), "discarded: mails v1.")
	if out := export("tenant", "export", "colt"); strings.Contains(out, "discard") {
		t.Errorf("got %q for a tenant without discarded events", out)
	}
}
