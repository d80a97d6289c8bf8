package e2e_test

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"
	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/daybooktest"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/eventstore/privacy"
	"github.com/daybook-go/daybook/internal/app/wiring"
	"github.com/daybook-go/daybook/internal/ops/letteradmin"
	"github.com/daybook-go/daybook/internal/privacy/keyring"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/outbox"
	"github.com/daybook-go/daybook/outbox/deadletter"
	"github.com/daybook-go/daybook/outbox/inbox"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/saga"
)

// importValues imports each value as the only event of a new stream.
func importValues(t *testing.T, store *postgres.Store, category string, catalog *eventstore.Catalog, values ...any) {
	t.Helper()
	_, err := store.Import(t.Context(), func(yield func(eventstore.RecordedEvent, error) bool) {
		for _, v := range values {
			data, err := catalog.Encode(v)
			data.ID = uuid.New()
			stream := eventstore.NewStreamID(category, data.ID.String())
			if !yield(eventstore.RecordedEvent{EventData: data, Stream: stream, Version: 1, RecordedAt: time.Unix(1e9, 0)}, err) {
				return
			}
		}
	}, postgres.ImportConfig{})
	livetest.Check(t, err)
}

func TestImportedPayloadsAreCheckedAtTheNextStart(t *testing.T) {
	f := newDeployFixture(t)
	current := finePaid[paidAmount]()
	f.deploy(current)
	importValues(t, f.store.Public(), "fine", current, slices.Repeat([]any{paidAmount{1}}, 1100)...) // more events than a normal start-up check reads
	importValues(t, f.store.Public(), "fine", finePaid[paidNoted](), paidNoted{1, "late"})
	f.wantRefused(current, `"Note"`)
	f.deploy(finePaid[paidNoted]())

	checked := f.recordedShapes()
	if f.deploy(finePaid[paidNoted]()); f.recordedShapes() != checked {
		t.Error("the import was checked twice")
	}
	importValues(t, f.store.Public(), "fine", current, paidAmount{1})
	f.deploy(current) // a rollback still starts
}

func TestImportedPayloadsAreCheckedForConsumers(t *testing.T) {
	f := newDeployFixture(t)
	shapes := wiring.Program{Async: []projection.Definition{fineTotal(finePaid[paidSum](), func(p paidSum) int64 { return p.Sum })}}
	livetest.Check(t, f.checkShapes(shapes))
	importValues(t, f.store.Public(), "fine", finePaid[paidAmount](), paidAmount{1})
	if err := f.checkShapes(shapes); !errors.Is(err, daybook.ErrIncompatibleChange) {
		t.Errorf("got %v, want a refusal", err)
	}
}

func TestImportEncryptsWithTheTargetsKeys(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	contacts := contactsView
	contacts.Inline = true
	open := func() (*daybooktest.App, *postgres.Store) {
		app := daybooktest.Start(t, daybook.Config{MaxConns: 6}, func(app *daybook.App) {
			daybook.Aggregate(app, memberType)
			app.Project(contacts)
		})
		store, err := app.Open(t.Context())
		livetest.Check(t, err)
		return app, store
	}
	_, source := open()
	app, target := open()
	asJSON := eventstore.NewCatalog(eventstore.TypeOf[memberJoined]("member.joined", eventstore.EncodedAs(eventstore.JSON)))
	importValues(t, source, "member", asJSON, memberJoined(annJoins))
	importValues(t, source, "member", joinEvents, memberJoined{"bob", "PII-bob@example.com"})
	_, err := keyring.Destroy(t.Context(), app.Pool, "daybook", "bob")
	livetest.Check(t, err)
	_, err = target.Import(t.Context(), source.ReadAll(t.Context(), eventstore.Position{}, eventstore.Filter{}), postgres.ImportConfig{})
	livetest.Check(t, err)

	var emails []string
	for e, err := range target.ReadAll(t.Context(), eventstore.Position{}, eventstore.Filter{}) {
		livetest.Check(t, err)
		if bytes.Contains(e.Data, []byte("@example.com")) {
			t.Errorf("%s has an address in clear", e.Stream)
		}
		row, err := contacts.Get(t.Context(), app.Pool, e.Stream.ID)
		livetest.Check(t, err)
		emails = append(emails, row.Email)
	}
	if want := []string{annJoins.Email, privacy.ErasedFor("bob")}; !slices.Equal(emails, want) {
		t.Errorf("the inline view has %q, want %q", emails, want)
	}
}

func TestRunChecksImportedPayloads(t *testing.T) {
	testscale.Long(t)
	f := newDeployFixture(t)
	app := apptest.New(t, f.pool, func(app *daybook.App) {
		app.Project(fineTotal(finePaid[paidSum](), func(p paidSum) int64 { return p.Sum }))
	})
	livetest.Check(t, app.Migrate(t.Context()))
	store, err := app.Open(t.Context())
	livetest.Check(t, err)
	importValues(t, store, "fine", finePaid[paidAmount](), paidAmount{1})
	if err := app.Run(t.Context(), app.WaitIdle); !errors.Is(err, daybook.ErrIncompatibleChange) {
		t.Errorf("got %v, want a refusal", err)
	}
}

func TestImportRepeatsNoEffectThroughABroker(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	channel := gochannel.NewGoChannel(gochannel.Config{Persistent: true}, nil)
	t.Cleanup(func() { livetest.Check(t, channel.Close()) })
	type state struct{ Order string }
	shipped := saga.KeyOf(func(e saga.Event[apptest.Shipped]) string { return e.Stream.ID })
	delivery := saga.Define(saga.Process[state]{
		Name: "delivery", Version: 1, Events: apptest.Events,
		Start: saga.StartOn(func(e saga.Event[apptest.Placed]) state { return state{e.Stream.ID} }),
		Steps: []saga.Step[state]{{
			Name: "pay", Do: saga.Send(func(s state) (string, apptest.Pay) { return s.Order, apptest.Pay{} }), NothingToUndo: "test",
			Succeeded: []saga.Answer[state]{saga.OnKey(shipped, func(s state, _ saga.Event[apptest.Shipped]) state { return s })},
		}},
	})
	var broken atomic.Bool
	mail := projection.Handle(func(ctx context.Context, tx pgx.Tx, e projection.Event[apptest.Placed]) error {
		if broken.Load() {
			return errors.New("no template")
		}
		projection.Queue(ctx, `INSERT INTO public.seen VALUES ('handler', $1, $2)`, e.Stream.ID, projection.Replaying(ctx))
		return outbox.Enqueue(ctx, tx, outbox.Message{Topic: "mails", Key: e.Stream.ID, Type: "mail"})
	})
	app := daybooktest.Start(t, daybook.Config{MaxConns: apptest.FewConns, Projections: projection.Config{Attempts: 1}}, func(app *daybook.App) {
		apptest.WithSagas(delivery)(app)
		app.Project(projection.Projection{Name: "mails", Version: 1, ForeignTables: true, Events: apptest.Events, Handlers: []projection.Handler{mail}})
		app.Publish("orders", channel)
		app.Subscribe(channel, outbox.SubscriptionConfig{Topic: "orders"})
		app.Inbox(channel, inbox.Config{Name: "inbox", Topic: "orders"}, func(ctx context.Context, tx pgx.Tx, m inbox.Message) error {
			_, err := tx.Exec(ctx, `INSERT INTO public.seen SELECT 'inbox', $1, $2 WHERE $3 = 'order.placed'`, m.Stream.ID, m.Flags&eventstore.FlagMoved != 0, m.Type)
			return err
		})
	})
	livetest.Exec(t, app.Pool, `CREATE TABLE public.seen (consumer text, id text, moved boolean)`)
	store, err := app.Open(t.Context())
	livetest.Check(t, err)
	headers := map[string]string{} // more than the limit, as an earlier release could store
	for i := range 1500 {
		headers["h"+strconv.Itoa(i)] = "x"
	}
	load := func(id string, version eventstore.Version, payload any, cfg postgres.ImportConfig) {
		data, err := apptest.Events.Encode(payload)
		data.ID = uuid.New()
		data.Metadata.Headers = headers
		e := eventstore.RecordedEvent{EventData: data, Stream: eventstore.NewStreamID("order", id), Version: version, Position: eventstore.PositionAt(1), RecordedAt: time.Now()}
		_, err = store.Import(t.Context(), func(yield func(eventstore.RecordedEvent, error) bool) { yield(e, err) }, cfg)
		livetest.Check(t, err)
	}
	published := postgres.ImportConfig{Publish: true}
	asked := postgres.ImportConfig{Publish: true, RunEffects: true}
	apptest.PlaceOrder(t, app.App, "live")
	app.Settle(t)

	broken.Store(true)
	load("published", 1, apptest.Placed{Cents: 1}, published)
	load("asked", 1, apptest.Placed{Cents: 1}, asked)
	livetest.Until(t, app.Pool, "both events are parked", `SELECT count(*) = 2 FROM daybook.letters WHERE state = 'parked'`)
	broken.Store(false)
	letters, err := letteradmin.New(app.Pool, deadletter.Config{})
	livetest.Check(t, err)
	_, err = letters.Redrive(t.Context(), deadletter.Matching(deadletter.Filter{Consumer: "mails"}), deadletter.Options{Actor: "ann", Reason: "test"})
	livetest.Check(t, err)
	livetest.Until(t, app.Pool, "the keys are released", `SELECT NOT EXISTS (SELECT FROM daybook.parked)`)
	load("silent", 1, apptest.Placed{Cents: 1}, postgres.ImportConfig{})
	app.Settle(t)

	// Two running instances wait for these events.
	load("live", 3, apptest.Shipped{}, published)
	load("asked", 3, apptest.Shipped{}, asked)
	app.Settle(t)
	livetest.Until(t, app.Pool, "the inbox has three orders", `SELECT count(*) >= 3 FROM public.seen WHERE consumer = 'inbox'`)
	const seen = "asked false, live false, published true"
	for sql, want := range map[string]string{
		`SELECT id || ' ' || moved FROM public.seen WHERE consumer = 'inbox'`: seen,
		// The handler gets the unpublished event only if it reads that part of the log.
		`SELECT id || ' ' || moved FROM public.seen WHERE consumer = 'handler' AND (id, moved) <> ('silent', true)`: seen,
		`SELECT key FROM daybook.outbox WHERE topic = 'mails'`:                                                      "asked, live",
		`SELECT key || ' ' || state FROM daybook.sagas`:                                                             "asked completed, live running",
	} {
		if got := strings.Join(livetest.QueryColumn[string](t, app.Pool, sql+" ORDER BY 1"), ", "); got != want {
			t.Errorf("%s: got %q, want %q", sql, got, want)
		}
	}
}
