package e2e_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/eventstore/privacy"
	"github.com/daybook-go/daybook/internal/evolution/tagadmin"
	"github.com/daybook-go/daybook/internal/ops/overview"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

type (
	clubJoined struct{ Team, Handle string }
	clubLeft   struct{}
	clubMailed struct {
		Person string `privacy:"subject"`
		Email  string `privacy:"personal"`
	}
)

var (
	clubHandle = eventstore.UniqueKey{Name: "handle"}
	clubTeam   = eventstore.Tagged("team", func(e clubJoined) string { return e.Team })
	clubClaim  = eventstore.Claims(clubHandle, func(e clubJoined) string { return e.Handle })
	clubLeaves = eventstore.TypeOf[clubLeft]("club.left", eventstore.ReleasesAll[clubLeft](clubHandle))
)

func clubJoins(opts ...eventstore.TypeOption) eventstore.AnyEventType {
	return eventstore.TypeOf[clubJoined]("club.joined", opts...)
}

// club is one release of an application with a single aggregate.
type club struct {
	*daybook.App
	t       *testing.T
	members *aggregate.Repository[int, any]
}

func countClubEvents(n int, _ any) int { return n + 1 }

func newClub(t *testing.T, pool *pgxpool.Pool, kms privacy.KMS, types ...eventstore.AnyEventType) club {
	app := daybook.New(pool, daybook.Config{
		Privacy: privacy.Config{KMS: kms}, Logger: slog.New(slog.NewTextHandler(t.Output(), nil)),
		Accept: []string{"tag-undeclared", "tag-omitted"}, // the tests show what such a release does
	})
	t.Cleanup(app.Close)
	return club{app, t, daybook.Aggregate(app, aggregate.Define("member", countClubEvents, eventstore.NewCatalog(types...)))}
}

func migratedClub(t *testing.T, pool *pgxpool.Pool, types ...eventstore.AnyEventType) club {
	t.Helper()
	c := newClub(t, pool, nil, types...)
	livetest.Check(t, c.Migrate(t.Context()))
	return c
}

func (c club) add(id string, events ...any) error {
	_, err := c.members.Handle(c.t.Context(), id, func(int) ([]any, error) { return events, nil })
	return err
}

// teamSize reads the boundary of a team.
func (c club) teamSize(team string) (n int, err error) {
	_, err = aggregate.Transact(c.t.Context(), c.Store(), func(w *aggregate.Work) (err error) {
		n, err = aggregate.NewBoundary("team", countClubEvents, c.members.Type().Catalog()).Read(w, team)
		return err
	})
	return n, err
}

func (c club) wantTeam(team string, want int) {
	c.t.Helper()
	if got, err := c.teamSize(team); got != want || err != nil {
		c.t.Fatalf("team %s has %d events (error %v), want %d", team, got, err, want)
	}
}

func (c club) wantNotReady() {
	c.t.Helper()
	if n, err := c.teamSize("red"); !errors.Is(err, eventstore.ErrTagsNotReady) {
		c.t.Fatalf("got %d, %v, want ErrTagsNotReady", n, err)
	}
}

func (c club) hasFinding(id string) bool {
	c.t.Helper()
	found, err := c.Findings(c.t.Context())
	livetest.Check(c.t, err)
	return slices.ContainsFunc(found, func(f daybook.Finding) bool { return f.ID() == id })
}

// importJoins imports n members of the red team.
func (c club) importJoins(prefix string, n int) {
	c.t.Helper()
	store, err := c.Open(c.t.Context())
	livetest.Check(c.t, err)
	_, err = store.Import(c.t.Context(), func(yield func(eventstore.RecordedEvent, error) bool) {
		for i := range n {
			id := fmt.Sprint(prefix, i)
			data := eventstore.EventData{ID: uuid.New(), Type: "club.joined", ContentType: "application/json", Data: fmt.Appendf(nil, `{"Team":"red","Handle":%q}`, id)}
			if !yield(eventstore.RecordedEvent{EventData: data, Stream: eventstore.NewStreamID("member", id), Version: 1, RecordedAt: time.Now()}, nil) {
				return
			}
		}
	}, postgres.ImportConfig{})
	livetest.Check(c.t, err)
}

func tagStatus(t *testing.T, pool *pgxpool.Pool, name string) tagadmin.Status {
	t.Helper()
	list, err := tagadmin.Admin{DB: pool}.List(t.Context())
	livetest.Check(t, err)
	return list[slices.IndexFunc(list, func(s tagadmin.Status) bool { return s.Name == name })]
}

const tagGuardsSQL = `SELECT count(*) FROM pg_trigger WHERE tgname = 'require_tags'`

func TestTagsOfUnusedTypesAreReadyAtOnce(t *testing.T) {
	t.Parallel()
	pool := pgtest.New(t, pgtest.WithMigrate(postgres.MigrateConfig{RangeSize: 100}))
	left := eventstore.TypeOf[clubLeft]("club.left")
	old := migratedClub(t, pool, clubJoins(), left)
	livetest.Check(t, old.add("a", clubLeft{}))
	if n := livetest.QueryValue[int](t, pool, tagGuardsSQL); n != 0 {
		t.Errorf("a store without tags has %d guards", n)
	}
	early, err := pool.BeginTx(t.Context(), pgx.TxOptions{IsoLevel: pgx.RepeatableRead})
	livetest.Check(t, err)
	defer early.Rollback(t.Context())
	livetest.Exec(t, early, `SELECT 1`)

	c := newClub(t, pool, nil, clubJoins(clubTeam), left)
	_, err = c.Open(t.Context())
	apptest.WantError(t, err, `"team" of event type "club.joined" is not installed: call App.Migrate`)
	livetest.Check(t, c.Migrate(t.Context()))
	c.wantTeam("red", 0)
	_, err = early.Exec(t.Context(), `INSERT INTO daybook.events (version, id, partition, stream_id, type, data) VALUES (1, gen_random_uuid(), 0, 'member-x', 'club.joined', '{}')`)
	apptest.WantError(t, err, "daybook tags relax team")
	livetest.Check(t, early.Rollback(t.Context()))

	livetest.Exec(t, pool, `SELECT daybook.ensure_ranges(20), setval('daybook.log_position', 1500)`) // into a new table partition
	apptest.WantError(t, old.add("b", clubJoined{Team: "red"}), "daybook tags relax team")
	livetest.Check(t, c.add("b", clubJoined{Team: "red"}))
	c.wantTeam("red", 1)

	current := livetest.QueryValue[string](t, pool, `SELECT tableoid::regclass::text FROM daybook.events ORDER BY position DESC LIMIT 1`)
	for _, table := range []string{"daybook.events", current} {
		livetest.Exec(t, pool, `ALTER TABLE `+table+` DISABLE TRIGGER require_tags`)
		_, err = newClub(t, pool, nil, clubJoins(clubTeam), left).Open(t.Context())
		if table == current { // Migrate enables it, but the start does not depend on that
			livetest.Check(t, err)
		} else {
			apptest.WantError(t, err, "require_tags", "App.Migrate")
		}
		livetest.Check(t, c.Migrate(t.Context()))
		apptest.WantError(t, old.add("c", clubJoined{Team: "red"}), "daybook tags relax team")
	}

	joiner := eventstore.TypeOf[clubLeft]("club.moved", eventstore.Tagged("team", func(clubLeft) string { return "red" }))
	next := newClub(t, pool, nil, clubJoins(clubTeam), joiner, eventstore.Retired("club.left"))
	livetest.Check(t, next.Migrate(t.Context()))
	next.wantTeam("red", 1)

	unique := eventstore.Claims(eventstore.UniqueKey{Name: "team"}, func(e clubJoined) string { return e.Team })
	apptest.WantError(t, newClub(t, pool, nil, clubJoins(unique), left).Migrate(t.Context()), "installed as a tag, but declared as a unique key")

	mixed := newClub(t, pool, nil, clubJoins(clubTeam), left)
	daybook.Aggregate(mixed.App, aggregate.Define("guest", countClubEvents, eventstore.NewCatalog(clubJoins())))
	apptest.WantError(t, mixed.Migrate(t.Context()), "in only some catalogs")
}

func TestTagsAreAddedWhileAnOldReleaseWrites(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	owner := pgtest.New(t)
	old := migratedClub(t, owner, clubJoins(), eventstore.TypeOf[clubLeft]("club.left"))
	old.importJoins("m", 1200)
	livetest.Check(t, old.add("twin", clubJoined{"blue", "m7"}))
	livetest.Check(t, old.add("gone", clubJoined{"blue", "m8"}, clubLeft{}))
	var written atomic.Int64
	refused := make(chan error, 1)
	go func() {
		var err error
		for i := 0; err == nil && i < 100_000; i++ {
			if err = old.add(fmt.Sprint("live", i), clubJoined{Team: "red"}); err == nil {
				written.Add(1)
			}
		}
		refused <- err
	}()

	migratedClub(t, owner, clubJoins(clubTeam, clubClaim), clubLeaves)
	c := newClub(t, livetest.RuntimeRole(t, owner, "daybook"), nil, clubJoins(clubTeam, clubClaim), clubLeaves)
	livetest.Start(t, func(ctx context.Context) error { return c.Run(ctx) })
	livetest.Until(t, owner, "the worker tags history", `SELECT bool_and(tagged_through > 1203) FROM daybook.tagged_types`)
	before := written.Load()
	livetest.Eventually(t, "the old release still writes", func() bool { return written.Load() > before })
	c.wantNotReady()
	if err := c.add("late", clubJoined{"blue", "m9"}); !errors.Is(err, eventstore.ErrTaken) {
		t.Errorf("a claim on a known value: got %v, want ErrTaken", err)
	}

	livetest.Check(t, c.EnforceTag(t.Context(), "team"))
	apptest.WantError(t, <-refused, `needs the tag or unique key "team"`)
	c.wantTeam("red", 1200+int(written.Load()))
	livetest.Check(t, c.EnforceTag(t.Context(), "handle"))
	if got, want := fmt.Sprint(tagStatus(t, owner, "handle").Duplicates), "[{m7 [member-m7 member-twin]}]"; got != want || !c.hasFinding("unique-key-duplicated:handle") {
		t.Errorf("got the duplicates %s, want %s and a finding", got, want)
	}
	livetest.Check(t, c.add("twin", clubLeft{}))
	if s := tagStatus(t, owner, "handle"); s.State != tagadmin.Ready || s.Next != "" || c.hasFinding("unique-key-duplicated:handle") {
		t.Errorf("after the release: %+v, want no duplicates and no finding", s)
	}

	c.importJoins("imported", 3)
	livetest.Until(t, owner, "the worker tags the import", `SELECT bool_and(ready) FROM daybook.tagged_types`)
	c.wantTeam("red", 1203+int(written.Load()))
}

func TestImportMakesTagsNotReadyUntilTheyAreAdded(t *testing.T) {
	t.Parallel()
	pool := pgtest.New(t)
	catalog := eventstore.NewCatalog(clubJoins(clubTeam, clubClaim))
	livetest.InstallTags(t, pool, catalog)
	c := newClub(t, pool, nil, clubJoins(clubTeam, clubClaim))
	livetest.Check(t, c.add("first", clubJoined{"red", "m1"}))
	c.importJoins("m", 3)
	c.wantNotReady()
	livetest.InstallTags(t, pool, catalog)
	c.wantTeam("red", 4)
	if got := tagStatus(t, pool, "handle").Duplicates; len(got) != 1 {
		t.Errorf("got the duplicates %v, want m1", got)
	}
}

func TestClaimsAreRefusedUntilTheHistoryIsTagged(t *testing.T) {
	t.Parallel()
	type renamed struct{ Handle string }
	ctx, pool := t.Context(), pgtest.New(t)
	left := eventstore.TypeOf[clubLeft]("club.left")
	renames := eventstore.TypeOf[renamed]("club.renamed", eventstore.Claims(clubHandle, func(e renamed) string { return e.Handle }))
	livetest.Check(t, migratedClub(t, pool, clubJoins(), left).add("a", clubJoined{Handle: "ann"}, clubLeft{}))
	c := newClub(t, pool, nil, clubJoins(clubClaim), renames, left)
	want := func(handle string, want error) {
		t.Helper()
		for _, e := range []any{clubJoined{Handle: handle}, renamed{handle}} {
			if err := c.add("b", e); !errors.Is(err, want) {
				t.Fatalf("%T of %s: got %v, want %v", e, handle, err, want)
			}
		}
	}
	admin := func(types ...eventstore.AnyEventType) tagadmin.Admin {
		return tagadmin.Admin{DB: pool, Writers: []tagadmin.Writer{{Events: eventstore.NewCatalog(types...)}}}
	}
	keys := admin(clubJoins(clubClaim), renames)
	livetest.Check(t, keys.Install(ctx)) // a Migrate that was interrupted
	want("ann", eventstore.ErrTagsNotReady)
	for _, prefix := range []string{"unenforced", "enforced"} {
		livetest.Check(t, c.Migrate(ctx))
		want("ann", eventstore.ErrTaken)
		c.importJoins(prefix, 1)
		want(prefix+"0", eventstore.ErrTagsNotReady)
		livetest.Check(t, c.Migrate(ctx))
		want(prefix+"0", eventstore.ErrTaken)
		livetest.Check(t, keys.Enforce(ctx, "handle"))
	}
	livetest.Check(t, keys.Relax(ctx, "handle"))
	want("free", eventstore.ErrTagsNotReady)
	livetest.Check(t, keys.Enforce(ctx, "handle"))
	want("free", eventstore.ErrTagsNotReady)
	livetest.Check(t, c.EnforceTag(ctx, "handle"))
	livetest.Check(t, admin(clubLeaves).Install(ctx)) // a further type does not stop the running release
	want("free", nil)
}

func TestTagsSurviveARollbackAndRefuseAChangedFunction(t *testing.T) {
	t.Parallel()
	pool := pgtest.New(t)
	admin := tagadmin.Admin{DB: pool}
	c := migratedClub(t, pool, clubJoins(clubTeam))
	livetest.Check(t, c.add("a", clubJoined{Team: "Red"}))
	old := migratedClub(t, pool, clubJoins())
	if !old.hasFinding("tag-undeclared:team:club.joined") {
		t.Error("a release without the enforced tag has no finding")
	}
	lower := eventstore.Tagged("team", func(e clubJoined) string { return strings.ToLower(e.Team) })
	changed := newClub(t, pool, nil, clubJoins(lower))
	apptest.WantError(t, changed.Migrate(t.Context()), "differ", "position 1", "new name")
	_, err := changed.Open(t.Context())
	apptest.WantError(t, err, "differ")
	apptest.WantError(t, admin.Remove(t.Context(), "team", ""), "is enforced")

	livetest.Check(t, admin.Relax(t.Context(), "team"))
	livetest.Check(t, old.add("b", clubJoined{Team: "RED"}))
	apptest.WantError(t, changed.Migrate(t.Context()), "differ", "new name")
	livetest.Check(t, c.Migrate(t.Context()))
	c.wantNotReady()
	livetest.Check(t, c.EnforceTag(t.Context(), "team"))
	c.wantTeam("RED", 1)
	c.wantTeam("Red", 1)

	livetest.Check(t, admin.Relax(t.Context(), "team"))
	livetest.Check(t, admin.Remove(t.Context(), "team", ""))
	if n := livetest.QueryValue[int](t, pool, `SELECT (`+tagGuardsSQL+`) + (SELECT count(*) FROM daybook.event_tags)`); n != 0 || old.hasFinding("tag-undeclared:team:club.joined") {
		t.Errorf("%d guards and rows, or a finding, remain after the removal", n)
	}
}

func TestAnOmittedTagIsAFinding(t *testing.T) {
	t.Parallel()
	type (
		moved  struct{ Team, Handle string }
		scored struct{ Team int }
	)
	initial := eventstore.Tagged("initial", func(e clubJoined) string { return e.Handle[:1] }) // panics for a zero event
	c := migratedClub(t, pgtest.New(t), clubJoins(clubTeam, clubClaim, initial), clubLeaves, eventstore.TypeOf[scored]("club.scored"),
		eventstore.TypeOf[moved]("club.moved", eventstore.Releases(clubHandle, func(e moved) string { return e.Handle })))
	found, err := c.Findings(t.Context())
	livetest.Check(t, err)
	var got []string
	for _, f := range found {
		if f.Code == "tag-omitted" {
			got = append(got, f.Subject)
		}
	}
	if want := []string{"team:club.moved", "initial:club.moved"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestAForgottenMigrateListsAllDeclarations(t *testing.T) {
	t.Parallel()
	_, err := newClub(t, pgtest.New(t), nil, clubJoins(clubTeam, clubClaim)).Open(t.Context())
	apptest.WantError(t, err, `"handle" of event type`, `"team" of event type`)
}

func TestDuplicatesOfClosedStreamsCanBeKeptOrDeleted(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	ctx, pool := t.Context(), pgtest.New(t)
	release := func(accept []string, opts ...eventstore.TypeOption) club {
		app := daybook.New(pool, daybook.Config{Accept: accept, Logger: slog.New(slog.NewTextHandler(t.Output(), nil))})
		t.Cleanup(app.Close)
		members := aggregate.Define("member", countClubEvents, eventstore.NewCatalog(clubJoins(opts...)), aggregate.ClosedBy[clubJoined]())
		c := club{app, t, daybook.Aggregate(app, members)}
		livetest.Check(t, c.Migrate(ctx))
		return c
	}
	wantWarning := func(want bool) {
		t.Helper()
		r, err := overview.Read(ctx, pool, "daybook")
		livetest.Check(t, err)
		if slices.ContainsFunc(r.Problems, func(p overview.Problem) bool { return strings.Contains(p.Summary, `key "handle"`) }) != want {
			t.Fatalf("got %+v, want a warning: %v", r.Problems, want)
		}
	}
	old := release(nil)
	livetest.Check(t, errors.Join(old.add("a", clubJoined{Handle: "ann"}), old.add("b", clubJoined{Handle: "ann"})))
	keeping := release([]string{"unique-key-duplicated:handle"}, clubClaim)
	livetest.Check(t, keeping.EnforceTag(ctx, "handle"))
	wantWarning(true)
	keeping.hasFinding("") // stores the findings
	wantWarning(false)

	c := release(nil, clubClaim)
	c.hasFinding("")
	wantWarning(true)
	apptest.Start(t, c.App)
	_, err := c.DeleteStream(ctx, eventstore.NewStreamID("member", "b"), "test", "duplicate")
	livetest.Check(t, err)
	wantWarning(false)
}

func TestTagsCoverRenamedAndSplitTypes(t *testing.T) {
	t.Parallel()
	type paired struct{ First, Second string }
	pool := pgtest.New(t)
	pair := eventstore.TypeOf[paired]("club.paired")
	old := migratedClub(t, pool, clubJoins(), pair)
	livetest.Check(t, old.add("a", clubJoined{Team: "red"}, paired{"red", "blue"}))

	entered := eventstore.TypeOf[clubJoined]("club.entered", eventstore.RenamedFrom("club.joined"), clubTeam)
	c := migratedClub(t, pool, entered, eventstore.Split(pair, func(e paired) ([]any, error) {
		return []any{clubJoined{Team: e.First}, clubJoined{Team: e.Second}}, nil
	}, entered))
	livetest.Check(t, c.add("b", clubJoined{Team: "red"}))
	c.wantNotReady()
	livetest.Check(t, c.EnforceTag(t.Context(), "team"))
	c.wantTeam("red", 3)
	c.wantTeam("blue", 1)
	livetest.Check(t, c.Migrate(t.Context())) // the sample agrees
	apptest.WantError(t, old.add("c", paired{"red", "red"}), "daybook tags relax team")
}

func TestTaggingResumesAfterAKillAndStopsAtABadEvent(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pool := pgtest.New(t)
	migratedClub(t, pool, clubJoins()).importJoins("m", 1200)
	var killed bool
	broken := migratedClub(t, pool, clubJoins(eventstore.Tagged("team", func(e clubJoined) string {
		if e.Handle == "m700" && !killed {
			killed = true
			livetest.Exec(t, pool, `SELECT pg_terminate_backend(pid, 5000) FROM pg_locks WHERE locktype = 'advisory' AND objid::bigint = daybook.tagging_lock() & 4294967295
				AND database = (SELECT oid FROM pg_database WHERE datname = current_database())`)
		} else if e.Handle == "m900" {
			panic("unexpected")
		}
		return e.Team
	})))
	if err := broken.EnforceTag(t.Context(), "team"); err == nil || livetest.QueryValue[int](t, pool, `SELECT count(*) FROM daybook.event_tags`) != 500 {
		t.Fatalf("after the kill: got %v, want an error and the first batch stored", err)
	}
	apptest.WantError(t, apptest.WaitIdle(t, broken.App), "position 901 cannot be tagged")
	if s := tagStatus(t, pool, "team"); s.State != tagadmin.Stopped || s.Percent != 75 || !strings.Contains(s.Next, "position 901") {
		t.Errorf("got %+v, want a stop at position 901", s)
	}
	broken.wantNotReady()
	fixed := migratedClub(t, pool, clubJoins(clubTeam))
	livetest.Check(t, apptest.WaitIdle(t, fixed.App))
	fixed.wantTeam("red", 1200)
}

func TestTaggingSkipsForgottenSubjects(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	fx := newPrivacyFixture(t)
	pool, kms, email := fx.pool, privacy.LocalKeyset(fx.keyset), eventstore.UniqueKey{Name: "email"}
	old := newClub(t, pool, kms, eventstore.TypeOf[clubMailed]("club.mailed"))
	apptest.Start(t, old.App)
	for person, address := range map[string]string{"ann": "ann@example.com", "bob": "shared@example.com", "cy": "shared@example.com"} {
		livetest.Check(t, old.add(person, clubMailed{person, address}))
	}
	_, err := old.Forget(t.Context(), "ann", "test", "request")
	livetest.Check(t, err)

	c := newClub(t, pool, kms, eventstore.TypeOf[clubMailed]("club.mailed", eventstore.Claims(email, func(e clubMailed) string { return e.Email })))
	livetest.Check(t, c.Migrate(t.Context()))
	livetest.Check(t, c.EnforceTag(t.Context(), "email"))
	if got := livetest.QueryColumn[string](t, pool, `SELECT subject || value FROM daybook.event_tags ORDER BY 1`); !slices.Equal(got, []string{"bob", "cy"}) {
		t.Errorf("got rows for %q, want bob and cy without values", got)
	}
	if got, want := fmt.Sprint(tagStatus(t, pool, "email").Duplicates), "[{ [member-bob member-cy]}]"; got != want {
		t.Errorf("got the duplicates %s, want %s", got, want)
	}
	_, err = c.Forget(t.Context(), "cy", "test", "request")
	livetest.Check(t, err)
	if got := tagStatus(t, pool, "email").Duplicates; len(got) != 0 {
		t.Errorf("got the duplicates %v after the erasure", got)
	}
	livetest.Check(t, c.Migrate(t.Context())) // the sample agrees
}

func TestTaggingLeavesNoRowsOfDeletedEvents(t *testing.T) {
	t.Parallel()
	pool := pgtest.New(t)
	migratedClub(t, pool, clubJoins()).importJoins("m", 1)
	livetest.Exec(t, pool, `ALTER TABLE daybook.events DISABLE TRIGGER refuse_change`)
	deleted := make(chan error, 1)
	deleteMeanwhile := sync.OnceFunc(func() {
		go func() {
			_, err := pool.Exec(t.Context(), `DO $$ BEGIN DELETE FROM daybook.events; DELETE FROM daybook.event_tags; END $$`)
			deleted <- err
		}()
		livetest.Until(t, pool, "the deletion waits", `SELECT EXISTS (SELECT FROM pg_stat_activity WHERE datname = current_database() AND wait_event = 'advisory')`)
	})
	c := migratedClub(t, pool, clubJoins(eventstore.Tagged("team", func(e clubJoined) string {
		if e.Handle == "m0" { // Migrate also calls the function, with other events
			deleteMeanwhile()
		}
		return e.Team
	})))
	livetest.Check(t, c.EnforceTag(t.Context(), "team"))
	livetest.Check(t, <-deleted)
	c.wantTeam("red", 0)
}

func TestTagsNoticeAFieldThatBecamePersonal(t *testing.T) {
	t.Parallel()
	type plain struct{ Person, Email string }
	fx, email := newPrivacyFixture(t), eventstore.UniqueKey{Name: "email"}
	old := migratedClub(t, fx.pool, eventstore.TypeOf[plain]("club.mailed", eventstore.Claims(email, func(e plain) string { return e.Email })))
	livetest.Check(t, old.add("bob", plain{"bob", "bob@example.com"}))
	c := newClub(t, fx.pool, privacy.LocalKeyset(fx.keyset),
		eventstore.TypeOf[clubMailed]("club.mailed", eventstore.Claims(email, func(e clubMailed) string { return e.Email })))
	apptest.WantError(t, c.Migrate(t.Context()), "differ", "new name")
	c = newClub(t, fx.pool, privacy.LocalKeyset(fx.keyset),
		eventstore.TypeOf[clubMailed]("club.mailed", eventstore.Claims(eventstore.UniqueKey{Name: "address"}, func(e clubMailed) string { return e.Email })))
	livetest.Check(t, c.Migrate(t.Context()))
	livetest.Check(t, tagadmin.Admin{DB: fx.pool}.Relax(t.Context(), "email"))
	livetest.Check(t, c.EnforceTag(t.Context(), "address"))
	livetest.Check(t, tagadmin.Admin{DB: fx.pool}.Remove(t.Context(), "email", ""))
	if got := livetest.QueryValue[string](t, fx.pool, `SELECT string_agg(subject || value, ' ') FROM daybook.event_tags`); got != "bob" {
		t.Errorf("got %q, want the subject without a value", got)
	}
}
