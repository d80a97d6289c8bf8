package e2e_test

import (
	"context"
	"errors"
	"iter"
	"log/slog"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/eventstore/privacy"
	"github.com/daybook-go/daybook/internal/ops/erasing"
	"github.com/daybook-go/daybook/internal/projection/projector"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/projection/admin"
	"github.com/daybook-go/daybook/projection/window"
)

type storedEvents = iter.Seq2[eventstore.RecordedEvent, error]

// emailLookup returns the address on a card, from within a handler.
type emailLookup func(ctx context.Context, tx pgx.Tx, card string) (string, error)

// copyingLog returns a projection that stores the result of lookUp for each visit. It handles no event of a card.
func copyingLog(name string, declareTables bool, lookUp emailLookup) projection.Projection {
	p := visitLog(name, declareTables, "")
	p.Segments = 1
	p.Handlers[0] = projection.Handle(func(ctx context.Context, tx pgx.Tx, e projection.Event[Visited]) error {
		address, err := lookUp(ctx, tx, e.Payload.Card)
		if errors.Is(err, eventstore.ErrStreamDeleted) {
			return nil
		}
		projection.Queue(ctx, "INSERT INTO "+name+" VALUES ($1, $2)", e.Payload.Card, address)
		return err
	})
	return p
}

func loadThrough(store func() aggregate.Store) emailLookup {
	return func(ctx context.Context, _ pgx.Tx, card string) (string, error) {
		loaded, err := aggregate.NewRepository(store(), cardType).Load(ctx, card)
		return loaded.State.Email, err
	}
}

func readThrough(read func(context.Context, pgx.Tx, eventstore.StreamID) (storedEvents, error)) emailLookup {
	return func(ctx context.Context, tx pgx.Tx, card string) (string, error) {
		stream := cardType.Stream(card).InTenant(eventstore.MetadataFrom(ctx).Tenant)
		events, err := read(ctx, tx, stream)
		if err != nil {
			return "", err
		}
		for e, err := range events {
			if err != nil {
				return "", err
			}
			if e.Stream == stream {
				payload, err := cardEvents.Decode(e)
				enrolled, _ := payload.(Enrolled)
				return enrolled.Email, err
			}
		}
		return "", nil
	}
}

// newBareApp returns an App without registrations.
func (fx privacyFixture) newBareApp(tenants bool) *daybook.App {
	app := daybook.New(fx.pool, daybook.Config{
		Tenants: tenants, MaxConns: 12,
		Privacy: privacy.Config{KMS: privacy.LocalKeyset(fx.keyset)}, Logger: slog.New(slog.NewTextHandler(fx, nil)),
	})
	fx.Cleanup(app.Close)
	return app
}

func withCards(app *daybook.App, opts ...aggregate.Option) cardApp {
	cards := daybook.Aggregate(app, cardType, opts...)
	daybook.Command(app, "card.enrol", cards, Enrol.Decide)
	return cardApp{app, cards}
}

func newShortPrivacyFixture(t *testing.T) privacyFixture {
	fx := privacyFixture{T: t, pool: pgtest.New(t, pgtest.WithShortCaches()), keyset: t.TempDir() + "/keyset.json"}
	livetest.Check(t, privacy.AddLocalKey(fx.keyset))
	return fx
}

var visitType = aggregate.Define("visit", func(n int, _ Visited) int { return n + 1 }, visitEvents)

func recordVisit(ctx context.Context, store aggregate.Store, card string) error {
	_, err := aggregate.NewRepository(store, visitType).Handle(ctx, card, func(int) ([]Visited, error) { return []Visited{{card}}, nil })
	return err
}

func TestErasuresReachWhatHandlersReadThroughAnyStore(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	fx := newShortPrivacyFixture(t)
	ctx := fx.longContext()
	app := withCards(fx.newBareApp(false))
	var opened *postgres.Store
	var copies string
	for name, lookUp := range map[string]emailLookup{
		"own":    loadThrough(func() aggregate.Store { return app.Store() }),
		"opened": loadThrough(func() aggregate.Store { return opened }),
		"in_tx": func(ctx context.Context, tx pgx.Tx, card string) (string, error) {
			return loadThrough(func() aggregate.Store { return app.Store() })(app.WithTx(tx).Context(ctx), tx, card)
		},
		"read_stream": readThrough(func(ctx context.Context, _ pgx.Tx, card eventstore.StreamID) (storedEvents, error) {
			return app.Store().ReadStream(ctx, card, eventstore.Range{}), nil
		}),
		"read_in_tx": readThrough(func(ctx context.Context, tx pgx.Tx, card eventstore.StreamID) (storedEvents, error) {
			return app.Store().ReadStream(app.WithTx(tx).Context(ctx), card, eventstore.Range{}), nil
		}),
		"read_snapshot": readThrough(func(ctx context.Context, _ pgx.Tx, card eventstore.StreamID) (storedEvents, error) {
			_, events, err := opened.Snapshots().Load(ctx, card, "none", 0)
			return events, err
		}),
		"read_all": readThrough(func(ctx context.Context, _ pgx.Tx, _ eventstore.StreamID) (storedEvents, error) {
			return app.Store().ReadAll(ctx, eventstore.Position{}, eventstore.Filter{}), nil
		}),
		"read_page": readThrough(func(ctx context.Context, _ pgx.Tx, _ eventstore.StreamID) (storedEvents, error) {
			page, err := livetest.Engine(opened).Log().ReadPage(ctx, eventstore.Position{}, eventstore.Filter{}, 100)
			return func(yield func(eventstore.RecordedEvent, error) bool) {
				for _, e := range page.Events {
					if !yield(e, nil) {
						return
					}
				}
			}, err
		}),
	} {
		app.Project(copyingLog(name, true, lookUp))
		copies += " " + name + ".email"
	}
	livetest.Check(t, app.Migrate(ctx))
	opened, err := app.Open(ctx)
	livetest.Check(t, err)
	for _, person := range []string{"ann", "bob", "cat"} {
		_, err := app.Send(ctx, "of-"+person, Enrol{person, emailOf(person)})
		livetest.Check(t, errors.Join(err, recordVisit(ctx, app.Store(), "of-"+person)))
	}
	livetest.Check(t, fx.start(app).WaitIdle(ctx))
	fx.wantEmailIn(fx.dumpTables(), "ann", copies)

	status, err := app.DeleteStream(ctx, cardType.Stream("of-ann"), "support", "test")
	livetest.Check(t, err)
	wantFindings(t, status.Findings(), "")
	fx.wantEmailIn(fx.dumpTables(), "ann", "")

	wantFindings(t, fx.forget(app, "bob").Findings(), "")
	dump := fx.dumpTables()
	fx.wantEmailIn(dump, "bob", "")
	fx.wantEmailIn(dump, "cat", copies)
}

func TestDeletionReachesWhatHandlersLoadWithoutApp(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	fx := newShortPrivacyFixture(t)
	ctx := fx.longContext()
	store := livetest.Store(t, fx.pool, pgstore.Config{})
	notes := aggregate.NewRepository(store, aggregate.Define("note", Notebook.Evolve, eventstore.NewCatalog(eventstore.TypeOf[Noted]("note.noted"))))
	log := copyingLog("copied", true, func(ctx context.Context, _ pgx.Tx, id string) (string, error) {
		if id == "guest" { // fills the memory of statements, which must not hide the later load
			for i := range 1000 {
				projection.Queue(ctx, "SELECT "+strconv.Itoa(i))
			}
			return "", nil
		}
		loaded, err := notes.Load(ctx, id)
		return loaded.State.Email, err
	})
	_, err := notes.Handle(ctx, "ann", Jot{emailOf("ann")}.Decide)
	livetest.Check(t, errors.Join(err, recordVisit(ctx, store, "guest"), projector.Install(ctx, fx.pool, log)))
	runner, err := projector.NewRunner(fx.pool, store.Log(), projection.Config{}, log)
	livetest.Check(t, err)
	livetest.Start(t, runner.Run)
	livetest.Until(t, fx.pool, "the guest is handled", "SELECT EXISTS (TABLE copied_v1.copied)")
	livetest.Check(t, recordVisit(ctx, store, "ann"))
	livetest.Until(t, fx.pool, "the address is copied", "SELECT EXISTS (SELECT FROM copied_v1.copied WHERE email = $1)", emailOf("ann"))

	_, err = erasing.New(fx.pool, "").Await(ctx, deletionOf("ann"))
	livetest.Check(t, err)
	fx.wantEmailIn(fx.dumpTables(), "ann", "")
}

func TestErasuresNameTheReadersThatNoRebuildCleans(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	fx := newShortPrivacyFixture(t)
	ctx := fx.longContext()
	app := withCards(fx.newBareApp(false))
	daybook.Command(app.App, "visit.record", daybook.Aggregate(app.App, visitType), func(v Visited, _ int) ([]Visited, error) { return []Visited{v}, nil })
	load := loadThrough(func() aggregate.Store { return app.Store() })
	inline := copyingLog("inline", true, load)
	inline.Inline = true
	inline.Segments = 0
	transacting := copyingLog("transacting", true, func(ctx context.Context, _ pgx.Tx, id string) (string, error) {
		var card Card
		_, err := aggregate.Transact(ctx, app.Store(), func(w *aggregate.Work) (err error) {
			card, err = app.cards.In(w, id).State()
			return err
		})
		return card.Email, err
	})
	sender := copyingLog("sender", false, func(ctx context.Context, _ pgx.Tx, _ string) (string, error) {
		enrol := Enrol{"cat", emailOf("cat")}
		_, sent := app.Send(ctx, "of-cat", enrol)
		_, handled := app.cards.Handle(ctx, "of-cat", enrol.Decide)
		_, transacted := aggregate.Transact(ctx, app.Store(), func(w *aggregate.Work) error { return app.cards.In(w, "of-cat").Decide(enrol.Decide) })
		return "", errors.Join(sent, handled, transacted)
	})
	hourly := func(name string, lookUp emailLookup) projection.Definition {
		return window.New(window.Config[int]{
			Name: name, Version: 1, Events: visitEvents, Windows: window.Tumbling(time.Hour),
			Folds: []window.Fold[int]{window.On(
				func(e projection.Event[Visited]) (string, time.Time) {
					return e.Payload.Card, time.Unix(e.Position.Ordinal()*3600, 0)
				},
				func(n int, _ projection.Event[Visited]) (int, error) { return n + 1, nil })},
			OnFire: func(ctx context.Context, tx pgx.Tx, row window.Row[int]) error {
				address, err := lookUp(ctx, tx, row.Key)
				projection.Queue(ctx, "INSERT INTO public.fired VALUES ($1)", address)
				return err
			},
		})
	}
	livetest.Exec(t, fx.pool, "CREATE TABLE fired (email text)")
	app.Project(inline, copyingLog("undeclared", false, load), transacting, sender, hourly("firing", load),
		hourly("counting", func(context.Context, pgx.Tx, string) (string, error) { return "", nil }))
	fx.start(app)
	visit := func(person string) {
		_, enrolled := app.Send(ctx, "of-"+person, Enrol{person, emailOf(person)})
		_, visited := app.Send(ctx, person, Visited{"of-" + person})
		livetest.Check(t, errors.Join(enrolled, visited))
	}
	visit("ann")
	// Only the first append writes the record of the inline projection's reads, so later ones need no lock on it.
	livetest.Check(t, pgx.BeginFunc(ctx, fx.pool, func(tx pgx.Tx) error {
		livetest.Exec(t, tx, "SELECT FROM daybook.projection_versions WHERE consumer = 'inline' FOR NO KEY UPDATE")
		visit("bob")
		return nil
	}))
	livetest.Check(t, app.WaitIdle(ctx))

	status, err := app.DeleteStream(ctx, cardType.Stream("of-ann"), "support", "test")
	fx.wantEmailIn(fx.dumpTables(), "ann", "fired.email inline.email transacting.email undeclared.email")
	wantFindings(t, status.Findings(),
		"deletion-unchecked:firing deletion-unchecked:inline deletion-unchecked:transacting deletion-unchecked:undeclared")
	if !errors.Is(err, daybook.ErrFinding) || strings.Count(err.Error(), "deletion-unchecked:") != 2 {
		t.Errorf("got %v, want ErrFinding only for the two projections that were seen to load a card", err)
	}
	if _, err := app.Forget(ctx, "bob", "support", "test"); !errors.Is(err, daybook.ErrFinding) || strings.Contains(err.Error(), "firing") {
		t.Errorf("got %v, want ErrFinding only for the handlers", err)
	}
	livetest.Check(t, admin.New(fx.pool, "").Rebuild(ctx, "firing")) // this leaves what OnFire has written
	livetest.Until(t, fx.pool, "the rebuild ends", "SELECT min(version) > 0 FROM daybook.projection_versions")
	status, _ = app.Forget(ctx, "bob", "support", "test")
	wantFindings(t, status.Findings(),
		"erasure-unchecked:firing erasure-unchecked:inline erasure-unchecked:sender erasure-unchecked:transacting erasure-unchecked:undeclared")
}

func TestTenantDeletionReachesWhatHandlersReadForAnotherTenant(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	fx := newShortPrivacyFixture(t)
	app := withCards(fx.newBareApp(true))
	ofAcme := func(lookUp emailLookup) emailLookup {
		return func(ctx context.Context, tx pgx.Tx, card string) (string, error) {
			address, err := lookUp(daybook.WithTenant(ctx, "acme"), tx, card)
			if errors.Is(err, eventstore.ErrUnknownTenant) {
				return "", nil
			}
			return address, err
		}
	}
	log := copyingLog("read_tenant", true, ofAcme(readThrough(func(ctx context.Context, _ pgx.Tx, _ eventstore.StreamID) (storedEvents, error) {
		return app.Store().ReadAll(ctx, eventstore.Position{}, eventstore.Filter{}), nil
	})))
	log.Global = true
	app.Project(log)
	fx.start(app)
	ctx := fx.longContext()
	_, err := app.Send(apptest.AddTenant(t, app.App, "acme"), "of-ann", Enrol{"ann", emailOf("ann")})
	livetest.Check(t, errors.Join(err, recordVisit(apptest.AddTenant(t, app.App, "club"), app.Store(), "of-ann"), app.WaitIdle(ctx)))
	fx.wantEmailIn(fx.dumpTables(), "ann", "read_tenant.email")

	livetest.Check(t, app.Tenants().Suspend(ctx, "acme", "support", "test"))
	_, err = app.Tenants().Delete(ctx, "acme", "support", "test")
	livetest.Check(t, err)
	fx.wantEmailIn(fx.dumpTables(), "ann", "")
}
