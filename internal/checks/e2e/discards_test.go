package e2e_test

import (
	"context"
	"errors"
	"log/slog"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/privacy"
	"github.com/daybook-go/daybook/eventstore/privacy/erasure"
	"github.com/daybook-go/daybook/internal/ops/letteradmin"
	"github.com/daybook-go/daybook/internal/projection/projector"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/internal/worker/parking"
	"github.com/daybook-go/daybook/outbox"
	"github.com/daybook-go/daybook/outbox/deadletter"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/projection/admin"
	"github.com/daybook-go/daybook/projection/window"
)

type replied struct {
	Author string `privacy:"subject"`
	Email  string `privacy:"personal"`
	Text   string
}

type remark replied

type remarkRow struct{ Email, Texts string }

var (
	remarkEvents = eventstore.NewCatalog(eventstore.TypeOf[replied]("thread.replied"))
	threadType   = aggregate.Define("thread", func(n int, _ replied) int { return n + 1 }, remarkEvents)
	discardBy    = deadletter.Options{Actor: "ops", Reason: "test data"}
)

// forum has a view and a handler projection on two shards. Both fail on the text "bad" until fixed is set. The tenants
// acme and globex start on the shard s1.
type forum struct {
	*daybook.Shards
	pools        map[string]*pgxpool.Pool
	acme, globex context.Context
	view         projection.View[string, remarkRow]
	fixed        atomic.Bool
	rejected     atomic.Value // a further text that fails
	cfg          daybook.Config
	more         func(*daybook.App) // registers further parts
}

func startForum(t *testing.T, changes ...func(*forum)) *forum {
	f := &forum{pools: map[string]*pgxpool.Pool{}}
	for _, shard := range []string{"s1", "s2"} {
		f.pools[shard] = pgtest.New(t, pgtest.WithShortCaches())
	}
	f.view = projection.View[string, remarkRow]{Name: "threads", Version: 1, Events: remarkEvents, Folds: []projection.Fold[string, remarkRow]{
		projection.On(func(e projection.Event[replied]) string { return e.Stream.ID }, f.fold),
	}}
	keyset := filepath.Join(t.TempDir(), "keyset.json")
	livetest.Check(t, privacy.AddLocalKey(keyset))
	f.cfg = oneAttempt()
	f.cfg.Logger = slog.New(slog.DiscardHandler)
	f.cfg.Privacy.KMS = privacy.LocalKeyset(keyset)
	for _, change := range changes {
		change(f)
	}
	f.Shards = daybook.NewShards(f.pools, f.cfg, f.register)
	t.Cleanup(f.Close)
	livetest.Check(t, f.Migrate(t.Context()))
	for _, tenant := range []string{"acme", "globex"} {
		livetest.Check(t, f.Add(t.Context(), tenant, "s1"))
	}
	livetest.Start(t, func(ctx context.Context) error { return f.Run(ctx) })
	f.acme = daybook.WithTenant(t.Context(), "acme")
	f.globex = daybook.WithTenant(t.Context(), "globex")
	return f
}

func (f *forum) fails(e replied) bool {
	return e.Text == "bad" && !f.fixed.Load() || f.rejected.Load() == e.Text
}

func (f *forum) fold(row remarkRow, e projection.Event[replied]) remarkRow {
	if f.fails(e.Payload) {
		panic("cannot fold " + e.Payload.Text)
	}
	return remarkRow{Email: e.Payload.Email, Texts: strings.TrimSpace(row.Texts + " " + e.Payload.Text)}
}

func (f *forum) register(app *daybook.App) {
	daybook.Command(app, "thread.remark", daybook.Aggregate(app, threadType), func(r remark, _ int) ([]replied, error) {
		return []replied{replied(r)}, nil
	})
	if f.more != nil {
		f.more(app)
	}
	app.Project(f.view, projection.Projection{
		Name: "remarks", Version: 1, Effects: projection.FromBeginning, Events: remarkEvents, Tables: []string{"remarks"},
		Setup: func(ctx context.Context, tx pgx.Tx) error {
			_, err := tx.Exec(ctx, "CREATE TABLE remarks (tenant text, thread text, n bigint, text text)")
			return err
		},
		Handlers: []projection.Handler{projection.Handle(func(ctx context.Context, tx pgx.Tx, e projection.Event[replied]) error {
			if f.fails(e.Payload) {
				return errors.New("cannot copy " + e.Payload.Text)
			}
			_, err := tx.Exec(ctx, "INSERT INTO remarks VALUES ($1, $2, $3, $4)", e.Metadata.Tenant, e.Stream.ID, int64(e.Version), e.Payload.Text)
			return err
		})},
	})
}

func (f *forum) say(ctx context.Context, t *testing.T, thread, author string, texts ...string) {
	t.Helper()
	for _, text := range texts {
		_, err := f.Send(ctx, thread, remark{Author: author, Email: author + "@example.com", Text: text})
		livetest.Check(t, err)
	}
}

func (f *forum) letters(t *testing.T) *deadletter.Letters {
	letters, err := letteradmin.New(f.pools["s1"], deadletter.Config{})
	livetest.Check(t, err)
	return letters
}

// discard waits for a dead letter in the active version of each projection, and discards them.
func (f *forum) discard(t *testing.T) (discarded []deadletter.Letter) {
	t.Helper()
	livetest.Until(t, f.pools["s1"], "each projection has a dead letter",
		"SELECT count(*) = (SELECT count(*) FROM daybook.projection_versions WHERE version = 1) FROM daybook.letters WHERE state = 'parked' AND version = 1")
	page, err := f.letters(t).List(t.Context(), deadletter.Filter{})
	livetest.Check(t, err)
	discarded = slices.DeleteFunc(page.Letters, func(l deadletter.Letter) bool { return l.Version != 1 })
	for _, l := range discarded {
		_, err := f.letters(t).Discard(t.Context(), deadletter.One(l.ID), discardBy)
		livetest.Check(t, err)
	}
	return discarded
}

// wantTexts checks what both read models have for acme's thread "secret".
func (f *forum) wantTexts(t *testing.T, after, shard, want string) {
	t.Helper()
	livetest.Check(t, apptest.WaitIdle(t, f.Apps()[shard]))
	row, err := f.view.Get(f.acme, f.pools[shard], "secret")
	livetest.Check(t, err)
	copied := livetest.QueryValue[string](t, f.pools[shard], "SELECT string_agg(text, ' ' ORDER BY n) FROM remarks_v1.remarks WHERE thread = 'secret'")
	if row.Texts != want || copied != want {
		t.Fatalf("after %s, the view has %q and the handlers have %q, want %q", after, row.Texts, copied, want)
	}
}

func (f *forum) projections(shard string) *admin.Projections { return admin.New(f.pools[shard], "") }

func TestDiscardOutlastsErasuresAndMoves(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	f := startForum(t)
	app := f.Apps()["s1"]
	f.say(f.acme, t, "secret", "ann", "first", "bad", "last")
	f.say(f.globex, t, "1", "bob", "hello")
	f.say(f.globex, t, "2", "eve", "hello")
	f.discard(t)
	f.wantTexts(t, "the discard", "s1", "first last")

	_, err := app.Forget(f.globex, "bob", "ops", "request")
	livetest.Check(t, err)
	f.wantTexts(t, "an erasure", "s1", "first last")

	// A discard is a decision about the event. It holds without its dead letter, and although the event would now succeed.
	var pruned int64
	err = pgx.BeginFunc(t.Context(), f.pools["s1"], func(tx pgx.Tx) (err error) {
		pruned, _, err = parking.Prune(t.Context(), tx, "daybook", 0, 100)
		return err
	})
	if pruned != 2 || err != nil {
		t.Fatalf("pruned %d dead letters, %v, want 2", pruned, err)
	}
	f.fixed.Store(true)
	_, err = app.DeleteStream(f.globex, threadType.Stream("2"), "ops", "request")
	livetest.Check(t, err)
	f.wantTexts(t, "a deletion", "s1", "first last")

	livetest.Check(t, f.Move(f.acme, "acme", "s2"))
	f.wantTexts(t, "a move", "s2", "first last")
	if left := livetest.QueryValue[int64](t, f.pools["s1"], "SELECT count(*) FROM daybook.discards"); left != 0 {
		t.Errorf("the source keeps %d discards", left)
	}
	if left := livetest.QueryColumn[string](t, f.pools["s1"], "SELECT reason FROM daybook.letter_actions"); len(left) > 0 {
		t.Errorf("the source keeps the reasons %q for the tenant's pruned dead letters", left)
	}
	report, err := f.projections("s2").Verify(t.Context(), "threads", nil)
	if report.Different != 0 || err != nil {
		t.Errorf("the verification found %+v, %v, want no difference", report, err)
	}

	for _, name := range []string{"threads", "remarks"} {
		livetest.Check(t, f.projections("s2").Rebuild(t.Context(), name))
	}
	f.wantTexts(t, "an operator's rebuild", "s2", "first bad last")
	livetest.Check(t, f.Move(f.acme, "acme", "s1"))
	f.wantTexts(t, "the move back", "s1", "first bad last")
}

func TestDiscardWhileAnErasureRebuilds(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	f := startForum(t)
	app := f.Apps()["s1"]
	f.say(f.globex, t, "1", "bob", "hello")
	f.say(f.acme, t, "other", "ann", "once")
	f.say(f.acme, t, "secret", "ann", "first")
	livetest.Check(t, apptest.WaitIdle(t, app))
	f.say(f.acme, t, "secret", "ann", "bad")
	earlier := f.discard(t)
	f.say(f.acme, t, "third", "ann", "bad", "last")

	// This failure is new, so it keeps the rebuilds from ending. It is no business of the tenant that erases.
	f.rejected.Store("once")
	// The view needs a shadow, like the handlers, after a rebuild in place has failed.
	livetest.Exec(t, f.pools["s1"], `
INSERT INTO daybook.projection_checks (id, consumer, version, scope, ended_at) VALUES (gen_random_uuid(), 'threads', 1, 'erasures', now())`)
	livetest.Check(t, app.Erasures().Start(f.globex, erasure.Request{Tenant: "globex", Subject: "bob", Actor: "ops", Reason: "request"}))
	livetest.Until(t, f.pools["s1"], "both rebuilds are blocked", "SELECT count(*) = 2 FROM daybook.projection_versions WHERE version = -1 AND problem <> ''")
	_, err := app.Forget(f.globex, "bob", "ops", "request")
	apptest.WantError(t, err, "cannot finish its rebuild", "daybook projection show threads")
	for _, foreign := range []string{"acme", "other", "once"} {
		if strings.Contains(err.Error(), foreign) {
			t.Errorf("the error shows %q to another tenant: %v", foreign, err)
		}
	}

	for _, l := range earlier {
		apptest.WantError(t, f.letters(t).Undo(t.Context(), l.ID, discardBy), "rebuild")
	}
	f.discard(t)
	f.rejected.Store("")
	for _, name := range []string{"threads", "remarks"} {
		livetest.Check(t, f.projections("s1").Rebuild(t.Context(), name))
	}
	livetest.Until(t, f.pools["s1"], "the erasure completes", "SELECT completed_at IS NOT NULL FROM daybook.erasures")
	f.wantTexts(t, "the erasure", "s1", "first")

	f.fixed.Store(true)
	for _, l := range earlier {
		livetest.Check(t, f.letters(t).Undo(t.Context(), l.ID, discardBy))
		_, err := f.letters(t).Redrive(t.Context(), deadletter.One(l.ID), discardBy)
		livetest.Check(t, err)
	}
	f.wantTexts(t, "an undo", "s1", "first bad")
	f.say(f.globex, t, "2", "eve", "hello")
	_, err = app.Forget(f.globex, "eve", "ops", "request")
	livetest.Check(t, err)
	f.wantTexts(t, "the next erasure", "s1", "first bad")
	row, err := f.view.Get(f.acme, f.pools["s1"], "third")
	if row.Texts != "last" || err != nil {
		t.Errorf("the thread with the later discard has %+v, %v, want only its last remark", row, err)
	}
}

func TestDiscardOfAWindowAndOfSegments(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	var counts *window.View[int]
	f := startForum(t, func(f *forum) {
		f.view.Segments = 4
		counts = window.New(window.Config[int]{
			Name: "counts", Version: 1, Events: remarkEvents, Windows: window.Tumbling(time.Hour),
			Folds: []window.Fold[int]{window.On(
				func(e projection.Event[replied]) (string, time.Time) { return e.Stream.ID, time.Unix(0, 0) },
				func(n int, e projection.Event[replied]) (int, error) {
					if f.fails(e.Payload) {
						return 0, errors.New("cannot count")
					}
					return n + 1, nil
				})},
		})
		f.more = func(app *daybook.App) { app.Project(counts) }
	})
	want := func(after, shard string) {
		t.Helper()
		f.wantTexts(t, after, shard, "first last")
		rows, _, err := counts.Find(f.acme, f.pools[shard], projection.Query{})
		if len(rows) != 1 || rows[0].Value != 2 || err != nil {
			t.Fatalf("after %s, the windows are %+v, %v, want one with 2 events", after, rows, err)
		}
	}
	app := f.Apps()["s1"]
	f.say(f.acme, t, "secret", "ann", "first", "bad", "last")
	f.discard(t)
	f.say(f.acme, t, "gone", "ann", "bad")
	f.discard(t)
	f.say(f.globex, t, "1", "bob", "hello")
	_, err := app.DeleteStream(f.acme, threadType.Stream("gone"), "ops", "request")
	livetest.Check(t, err)
	want("the deletion of a stream with a discard", "s1")
	livetest.Check(t, f.Move(f.acme, "acme", "s2"))
	want("a move", "s2")
}

// The dead letter has a message of the topic, whereas the rebuild reads the event from the log.
func TestDiscardOfASubscription(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	f := startForum(t, func(f *forum) {
		f.more = func(app *daybook.App) {
			broker := gochannel.NewGoChannel(gochannel.Config{}, watermill.NopLogger{})
			t.Cleanup(func() { broker.Close() })
			app.Publish("threads."+app.Shard(), broker)
			app.Subscribe(broker, outbox.SubscriptionConfig{Topic: "threads." + app.Shard()})
		}
	})
	app := f.Apps()["s1"]
	f.say(f.globex, t, "1", "bob", "hello")
	livetest.Check(t, apptest.WaitIdle(t, app))
	f.say(f.acme, t, "secret", "ann", "first", "bad", "last")
	f.discard(t)
	f.wantTexts(t, "the discard", "s1", "first last")
	f.fixed.Store(true)
	_, err := app.Forget(f.globex, "bob", "ops", "request")
	livetest.Check(t, err)
	f.wantTexts(t, "an erasure", "s1", "first last")
}

// A failure in a version that the source lacks would leave the tenant out of service.
func TestDiscardReachesAnotherVersionOfTheTarget(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	f := startForum(t, func(f *forum) { f.view.Version = 2 })
	target := f.Apps()["s2"]
	source := &forum{pools: map[string]*pgxpool.Pool{"s1": pgtest.New(t, pgtest.WithShortCaches())}, view: f.view}
	source.view.Version = 1
	old := daybook.New(source.pools["s1"], f.cfg)
	t.Cleanup(old.Close)
	source.register(old)
	apptest.Start(t, old)
	for _, text := range []string{"first", "bad", "last"} {
		_, err := old.Send(t.Context(), "secret", remark{Author: "ann", Email: "ann@example.com", Text: text})
		livetest.Check(t, err)
	}
	source.discard(t)

	livetest.Check(t, target.Tenants().Adopt(t.Context(), "initech", old))
	f.acme = daybook.WithTenant(t.Context(), "initech")
	f.wantTexts(t, "an adoption", "s2", "first last")
	got := livetest.QueryColumn[string](t, f.pools["s2"], "SELECT concat_ws(' ', consumer, version, tenant, stream_id) FROM daybook.discards ORDER BY 1")
	if want := []string{"remarks 1 initech thread-initech/secret", "threads 2 initech thread-initech/secret"}; !slices.Equal(got, want) {
		t.Errorf("the target has the discards %q, want %q", got, want)
	}
}

func TestErasureFinishesARebuildThatFailedOnADiscard(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	f := startForum(t)
	f.say(f.acme, t, "secret", "ann", "first", "bad", "last")
	f.say(f.globex, t, "1", "bob", "hello")
	f.discard(t)
	f.wantTexts(t, "the discard", "s1", "first last")
	for _, name := range []string{"threads", "remarks"} {
		livetest.Check(t, f.projections("s1").Rebuild(t.Context(), name))
	}
	livetest.Until(t, f.pools["s1"], "both rebuilds are blocked", "SELECT count(*) = 2 FROM daybook.projection_versions WHERE version = -1 AND problem <> ''")

	_, err := f.Apps()["s1"].Forget(f.globex, "bob", "ops", "request")
	livetest.Check(t, err)
	f.wantTexts(t, "the erasure", "s1", "first last")
}

// An undo ahead of the checkpoint would block the key's earlier events, and never apply them.
func TestUndoWhileAViewStartsAgain(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	f := startForum(t)
	f.say(f.acme, t, "secret", "ann", "first", "bad")
	letters := f.discard(t)
	letter := letters[slices.IndexFunc(letters, func(l deadletter.Letter) bool { return l.Consumer == "threads" })].ID
	f.wantTexts(t, "the discard", "s1", "first")
	livetest.Check(t, f.projections("s1").Pause(t.Context(), "threads", 1))
	livetest.Exec(t, f.pools["s1"], "DROP TABLE readmodels.threads_v1 CASCADE")
	livetest.Check(t, projector.Install(t.Context(), f.pools["s1"], f.view))

	apptest.WantError(t, f.letters(t).Undo(t.Context(), letter, discardBy), "caught up")
	livetest.Check(t, f.projections("s1").Resume(t.Context(), "threads", 1))
	f.wantTexts(t, "the restart", "s1", "first")
	livetest.Check(t, f.letters(t).Undo(t.Context(), letter, discardBy))
}

func TestRoleWithOldGrantsStartsOnceItsErrorIsFollowed(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	owner := pgtest.New(t)
	var fixed atomic.Bool
	view := projection.View[string, remarkRow]{Name: "orders", Version: 1, Events: apptest.Events, Folds: []projection.Fold[string, remarkRow]{
		projection.On(func(e projection.Event[apptest.Placed]) string { return e.Stream.ID }, func(row remarkRow, e projection.Event[apptest.Placed]) remarkRow {
			if !fixed.Load() {
				panic("broken")
			}
			return row
		}),
	}}
	newApp := func(pool *pgxpool.Pool) *daybook.App {
		app := daybook.New(pool, oneAttempt())
		t.Cleanup(app.Close)
		apptest.RegisterOrders(app)
		app.Project(view)
		return app
	}
	livetest.Check(t, newApp(owner).Migrate(t.Context()))
	pool := livetest.RuntimeRole(t, owner, "daybook", "GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA readmodels")
	livetest.Exec(t, owner, "REVOKE ALL ON daybook.discards, daybook.carried_events FROM "+pgx.Identifier{pool.Config().ConnConfig.User}.Sanitize())
	app := newApp(pool)
	_, refusal := app.Send(t.Context(), "refused", apptest.Pay{})
	apptest.WantError(t, refusal, "daybook grants --role")
	_, statements, _ := strings.Cut(refusal.Error(), "or run:")
	livetest.Exec(t, owner, statements)
	livetest.Start(t, func(ctx context.Context) error { return app.Run(ctx) })

	apptest.PlaceOrder(t, app, "1")
	livetest.Until(t, owner, "the view has a dead letter", "SELECT EXISTS (SELECT FROM daybook.letters WHERE state = 'parked')")
	letters, err := letteradmin.New(pool, deadletter.Config{})
	livetest.Check(t, err)
	_, err = letters.Discard(t.Context(), deadletter.Matching(deadletter.Filter{Consumer: "orders"}), discardBy)
	livetest.Check(t, err)
	if n := livetest.QueryValue[int64](t, owner, "SELECT count(*) FROM daybook.discards"); n != 1 {
		t.Errorf("%d discards are stored, want 1", n)
	}

	fixed.Store(true)
	livetest.Check(t, admin.New(pool, "").Rebuild(t.Context(), "orders"))
	livetest.Check(t, apptest.WaitIdle(t, app))
	_, err = view.Get(t.Context(), pool, "1")
	livetest.Check(t, err)
	if n := livetest.QueryValue[int64](t, owner, "SELECT count(*) FROM daybook.discards"); n != 0 {
		t.Errorf("%d discards remain although the rebuild has applied the event", n)
	}
}
