package e2e_test

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/eventstore/privacy/erasure"
	"github.com/daybook-go/daybook/internal/ops/overview"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/snapshot"
)

// shelf is a snapshot store outside the database, for one category. It notes which streams have a snapshot.
type shelf struct {
	events  eventstore.StreamReader
	streams sync.Map
	down    atomic.Bool
	onSave  func() // runs before a snapshot is kept, unless it is nil
}

func (s *shelf) Load(ctx context.Context, stream eventstore.StreamID, _ string, _ eventstore.Version) (snapshot.Snapshot, storedEvents, error) {
	return snapshot.Snapshot{}, s.events.ReadStream(ctx, stream, eventstore.Range{}), nil
}

func (s *shelf) Save(_ context.Context, taken snapshot.Snapshot, _ int) error {
	if s.onSave != nil {
		s.onSave()
	}
	s.streams.Store(taken.Stream.ID, true)
	return nil
}

func (s *shelf) Delete(_ context.Context, stream eventstore.StreamID) error {
	if s.down.Load() {
		return errors.New("the shelf is down")
	}
	s.streams.Delete(stream.ID)
	return nil
}

func (s *shelf) DeleteCategory(context.Context, string) (int64, error) {
	s.streams.Clear()
	return 0, nil
}

func (s *shelf) want(t *testing.T, when string, want ...string) {
	t.Helper()
	var got []string
	for id := range s.streams.Range {
		got = append(got, id.(string))
	}
	if slices.Sort(got); !slices.Equal(got, want) {
		t.Errorf("%s: the shelf has %q, want %q", when, got, want)
	}
}

func TestErasuresCleanTheApplicationsSnapshotStore(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	fx := newShortPrivacyFixture(t)
	strict := fx.newBareApp(true)
	own := &shelf{events: strict.Store()}
	app := withCards(strict, aggregate.WithSnapshots(own, snapshot.Every(1)))
	daybook.Aggregate(strict, visitType, aggregate.WithSnapshots(struct{ snapshot.Store }{strict.Store()}, snapshot.Every(1)))
	livetest.Check(t, app.Migrate(t.Context())) // without workers, only Findings runs an audit
	ctx := apptest.AddTenant(t, strict, "acme")
	enrol := func(people ...string) {
		for _, person := range people {
			_, err := app.Send(ctx, person, Enrol{person, emailOf(person)})
			livetest.Check(t, errors.Join(err, app.cards.Snapshots().Drain(ctx)))
		}
	}
	audit := func(want string) {
		t.Helper()
		found, err := app.Findings(t.Context())
		livetest.Check(t, err)
		wantFindings(t, slices.DeleteFunc(found, func(f daybook.Finding) bool { return f.Code != "snapshots-not-erased" }), want)
	}
	wantComplete := func(status erasure.Status, err error) {
		t.Helper()
		if err != nil || len(status.Unchecked) > 0 {
			t.Errorf("got %q, %v, want nothing unchecked", status.Unchecked, err)
		}
	}
	enrol("ann", "bob", "cat")

	own.down.Store(true)
	status, err := app.DeleteStream(ctx, cardType.Stream("ann"), "support", "test")
	if !errors.Is(err, daybook.ErrFinding) || len(status.Unchecked) != 1 {
		t.Errorf("while the shelf is down: got %q, %v, want it named", status.Unchecked, err)
	}
	audit("snapshots-not-erased:card")
	own.down.Store(false)
	wantComplete(app.DeleteStream(ctx, cardType.Stream("ann"), "support", "test"))
	own.want(t, "after DeleteStream", "acme/bob", "acme/cat")

	wantComplete(erasure.New(fx.pool, "").Forget(ctx, erasure.Request{Tenant: "acme", Stream: "card-acme/bob", Actor: "cli", Reason: "test"}))
	audit("")
	own.want(t, "after a deletion outside the App", "acme/cat")

	wantComplete(app.Forget(ctx, "cat", "support", "test"))
	own.want(t, "after Forget")
	livetest.Exec(t, fx.pool, "UPDATE daybook.erasures SET completed_at = completed_at - interval '1 hour'") // they have settled
	audit("")
	enrol("dan")
	audit("")
	own.want(t, "after an audit without new erasures", "acme/dan")

	livetest.Check(t, app.Tenants().Suspend(ctx, "acme", "support", "test"))
	wantComplete(app.Tenants().Delete(ctx, "acme", "support", "test"))
	own.want(t, "after the tenant's deletion")
}

func TestWorkersApplyAnOperatorsDeletionToSnapshotStores(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pool := pgtest.New(t, pgtest.WithShortCaches())
	app := apptest.New(t, pool, func(*daybook.App) {})
	working := &shelf{events: app.Store()}
	failing := &shelf{events: app.Store()}
	failing.down.Store(true)
	tills := daybook.Aggregate(app, plainTill, aggregate.WithSnapshots(working, snapshot.Every(1)))
	aggregate.NewRepository(app.Store(), plainTill, aggregate.WithSnapshots(failing, snapshot.Every(1)))
	apptest.Start(t, app)
	livetest.Until(t, pool, "the first audit has passed", "SELECT EXISTS (SELECT FROM daybook.shapes WHERE scope = 'erased snapshots')")
	mustHandleTill(t, tills, "a", tillEmits(tillPaid{1}))
	livetest.Check(t, tills.Snapshots().Drain(t.Context()))
	working.want(t, "before the deletion", "a")

	_, err := erasure.New(pool, "").Forget(t.Context(), erasure.Request{Stream: "till-a", Actor: "cli", Reason: "test"})
	livetest.Check(t, err)
	livetest.Until(t, pool, "the failure is stored", "SELECT EXISTS (SELECT FROM daybook.findings WHERE list::text LIKE '%snapshots-not-erased%')")
	working.want(t, "after the deletion")
	reading, err := overview.Read(t.Context(), pool, "")
	livetest.Check(t, err)
	if !slices.ContainsFunc(reading.Problems, func(p overview.Problem) bool { return p.Kind == overview.Findings && p.Severity == overview.Warning }) {
		t.Errorf("got the problems %+v, want a warning about the finding", reading.Problems)
	}
}

func TestSnapshotInFlightDoesNotOutliveAnErasure(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	fx := newShortPrivacyFixture(t)
	ctx := fx.longContext()
	strict := fx.newBareApp(false)
	own := &shelf{events: strict.Store()}
	app := withCards(strict, aggregate.WithSnapshots(own, snapshot.Every(1)))
	tills := daybook.Aggregate(strict, plainTill, aggregate.WithSnapshots(own, snapshot.Every(1)))
	livetest.Check(t, app.Migrate(ctx)) // without workers, nothing cleans the shelf later
	eraseDuringSave := func(erase func() (erasure.Status, error)) {
		own.onSave = func() {
			if status, err := erase(); err != nil || status.Events != 1 {
				t.Errorf("the erasure has found %d events, %v, want 1", status.Events, err)
			}
		}
	}

	eraseDuringSave(func() (erasure.Status, error) { return app.Forget(ctx, "ann", "support", "test") })
	_, err := app.Send(ctx, "ann", Enrol{"ann", emailOf("ann")})
	livetest.Check(t, errors.Join(err, app.cards.Snapshots().Drain(ctx)))
	own.want(t, "after Forget")

	eraseDuringSave(func() (erasure.Status, error) { return app.DeleteStream(ctx, plainTill.Stream("a"), "support", "test") })
	mustHandleTill(t, tills, "a", tillEmits(tillPaid{1}))
	livetest.Check(t, tills.Snapshots().Drain(ctx))
	own.want(t, "after DeleteStream")
}

func TestErasuresNameTheSnapshotStoresThatNoAppCleans(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	fx := newShortPrivacyFixture(t)
	ctx := fx.longContext()
	app := withCards(fx.newBareApp(false))
	livetest.Check(t, app.Migrate(ctx))
	for _, person := range []string{"ann", "bob"} {
		_, err := app.Send(ctx, person, Enrol{person, emailOf(person)})
		livetest.Check(t, err)
	}
	wantListed := func(want string) func(erasure.Status, error) {
		return func(status erasure.Status, err error) {
			t.Helper()
			livetest.Check(t, err) // a guess causes no error
			wantFindings(t, status.Findings(), want)
		}
	}
	wantListed("")(app.Forget(ctx, "ann", "support", "test"))

	second := livetest.Store(t, fx.pool, postgres.Config{})
	own := aggregate.WithSnapshots(&shelf{events: second}, snapshot.Every(1))
	livetest.Check(t, aggregate.NewRepository(second, cardType, own).Snapshots().Rebuild(ctx, "bob"))
	tills := aggregate.NewRepository(struct{ aggregate.Store }{second}, plainTill, own)
	mustHandleTill(t, tills, "a", tillEmits(tillPaid{1}))
	livetest.Check(t, tills.Snapshots().Drain(ctx))
	visits := aggregate.NewRepository(second, visitType, aggregate.WithSnapshots(second.Snapshots(), snapshot.Every(1)))
	livetest.Check(t, errors.Join(recordVisit(ctx, second, "bob"), visits.Snapshots().Rebuild(ctx, "bob")))

	wantListed("")(app.Forget(ctx, "ann", "support", "test")) // it was complete before the first snapshot
	wantListed("erasure-unchecked:snapshots/card")(app.Forget(ctx, "bob", "support", "test"))
	wantListed("deletion-unchecked:snapshots/till")(erasure.New(fx.pool, "").Forget(ctx, erasure.Request{Stream: "till-a", Actor: "cli", Reason: "test"}))
	wantListed("")(app.DeleteStream(ctx, visitType.Stream("bob"), "support", "test"))
	found, err := app.Erasures().Findings(ctx)
	livetest.Check(t, err)
	wantFindings(t, found, "deletion-unchecked:snapshots/till erasure-unchecked:snapshots/card")
}

// The process that saves may die at once, so the store itself must refuse the snapshot.
func TestStoreRefusesASnapshotThatAnErasureHasOvertaken(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	fx := newShortPrivacyFixture(t)
	app := withCards(fx.newBareApp(true))
	livetest.Check(t, app.Migrate(t.Context()))
	tenants := map[string]context.Context{"acme": apptest.AddTenant(t, app.App, "acme"), "acme-2": apptest.AddTenant(t, app.App, "acme-2")}
	_, err := app.Forget(tenants["acme"], "ann", "support", "test")
	livetest.Check(t, err)
	for tenant, ctx := range tenants {
		for _, fingerprint := range []string{"f", "f+e0", "f+e1"} {
			taken := snapshot.Snapshot{Stream: cardType.Stream("ann").InTenant(tenant), Fingerprint: fingerprint, Version: 1}
			livetest.Check(t, app.Store().Save(ctx, taken, 1))
		}
	}
	got := livetest.QueryValue[string](t, fx.pool, `
SELECT string_agg(stream_id || ' ' || fingerprint, ', ' ORDER BY stream_id COLLATE "C", fingerprint COLLATE "C") FROM daybook.stream_snapshots`)
	if want := "card-acme-2/ann f, card-acme-2/ann f+e0, card-acme-2/ann f+e1, card-acme/ann f, card-acme/ann f+e1"; got != want {
		t.Errorf("got the snapshots %q, want %q", got, want)
	}
}
