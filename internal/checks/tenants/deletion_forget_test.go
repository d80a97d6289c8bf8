package tenants

import (
	"bytes"
	"context"
	"path/filepath"
	"slices"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/privacy"
	"github.com/daybook-go/daybook/eventstore/privacy/erasure"
	"github.com/daybook-go/daybook/internal/evolution/tagadmin"
	"github.com/daybook-go/daybook/internal/privacy/keyring"
	"github.com/daybook-go/daybook/internal/privacy/personal"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/snapshot"
)

type deletionJoined struct {
	User  string `privacy:"subject"`
	Email string `privacy:"personal"`
	Gone  bool   `privacy:"erased"`
	Note  string
}

type deletionJoin deletionJoined

func (c deletionJoin) Decide(deletionMember) ([]deletionJoined, error) {
	return []deletionJoined{deletionJoined(c)}, nil
}

type deletionMember struct {
	Email, Note string
	Gone        bool
}

func (deletionMember) Evolve(e deletionJoined) deletionMember {
	return deletionMember{e.Email, e.Note, e.Gone}
}

var (
	deletionEvents = eventstore.NewCatalog(eventstore.TypeOf[deletionJoined]("member.joined"))
	deletionType   = aggregate.Define("member", deletionMember.Evolve, deletionEvents)
)

func newKeyset(t *testing.T) privacy.KMS {
	keyset := filepath.Join(t.TempDir(), "keyset.json")
	livetest.Check(t, privacy.AddLocalKey(keyset))
	return privacy.LocalKeyset(keyset)
}

func deletionApp(t *testing.T, pool *pgxpool.Pool) (*daybook.App, *aggregate.Repository[deletionMember, deletionJoined]) {
	app := daybook.New(pool, daybook.Config{Tenants: true, Privacy: privacy.Config{KMS: newKeyset(t)}})
	t.Cleanup(app.Close)
	members := daybook.Aggregate(app, deletionType, app.Snapshots(snapshot.Every(1)), aggregate.WithCache(1<<20))
	daybook.Command(app, "member.join", members, deletionJoin.Decide)
	return app, members
}

func TestErasuresActOnOneTenant(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pool := newDatabase(t)
	app, members := deletionApp(t, pool)
	apptest.Start(t, app)
	acme, globex := apptest.AddTenant(t, app, "acme"), apptest.AddTenant(t, app, "globex")
	join := func(ctx context.Context, id, user, email string) error {
		_, err := app.Send(ctx, id, deletionJoin{User: user, Email: email}, bus.WithKey(id))
		return err
	}
	for _, ctx := range []context.Context{acme, globex} {
		livetest.Check(t, join(ctx, "1", "u1", "ann@example.com"))
		livetest.Check(t, join(ctx, "2", "u2", "bob@example.com"))
	}

	_, err := app.Forget(t.Context(), "u1", "test", "test")
	wantIs(t, err, eventstore.ErrNoTenant)
	_, err = app.DeleteStream(t.Context(), deletionType.Stream("acme/2"), "test", "test")
	wantIs(t, err, eventstore.ErrNoTenant)
	wantIs(t, app.Erasures().Start(acme, erasure.Request{Subject: "acme/u1", Actor: "test", Reason: "test"}), eventstore.ErrNoTenant)
	_, err = app.Forget(daybook.WithTenant(acme, "acne"), "u1", "test", "test")
	wantIs(t, err, eventstore.ErrUnknownTenant)
	apptest.AddTenant(t, app, "mover")
	_, err = pool.Exec(t.Context(), "UPDATE daybook.tenants SET state = 'leaving' WHERE name = 'mover'")
	livetest.Check(t, err)
	_, err = app.Forget(daybook.WithTenant(acme, "mover"), "u1", "test", "test")
	wantIs(t, err, eventstore.ErrTenantMoved)

	livetest.Check(t, app.Tenants().Suspend(t.Context(), "globex", "test", "test"))
	livetest.Check(t, app.Erasures().Start(globex, erasure.Request{Tenant: "globex", Subject: "u1", Actor: "test", Reason: "test"}))
	if s, err := app.DeleteStream(globex, deletionType.Stream("2"), "test", "test"); err != nil || s.Tenant != "globex" || s.Events != 1 {
		t.Fatalf("deleted %+v, %v, want one event of globex", s, err)
	}
	if s, err := app.Forget(globex, "u1", "test", "test"); err != nil || s.Tenant != "globex" || s.Subject != "u1" || s.Events != 1 {
		t.Fatalf("forgot %+v, %v, want one event of u1 in globex", s, err)
	}
	livetest.Check(t, app.Tenants().Resume(t.Context(), "globex", "test", "test"))

	for ctx, want := range map[context.Context]deletionMember{acme: {Email: "ann@example.com"}, globex: {Email: privacy.ErasedFor("u1"), Gone: true}} {
		if got, err := members.Load(ctx, "1"); err != nil || got.State != want {
			t.Errorf("loaded %+v, %v, want %+v", got.State, err, want)
		}
		livetest.Check(t, join(ctx, "1", "u1", "ann@example.com")) // a repetition
	}
	wantIs(t, join(acme, "1", "u1", "other@example.com"), eventstore.ErrReusedKey)
	wantIs(t, join(globex, "3", "u1", "ann@example.com"), privacy.ErrForgotten)
	livetest.Check(t, join(acme, "3", "u1", "ann@example.com"))
	_, err = members.Load(globex, "2")
	wantIs(t, err, eventstore.ErrStreamDeleted)
	_, err = members.Load(acme, "2")
	livetest.Check(t, err)

	var list bytes.Buffer
	livetest.Check(t, app.Erasures().Export(t.Context(), &list))
	if added, err := app.Erasures().Import(t.Context(), &list); added != 0 || err != nil {
		t.Errorf("importing the export added %d erasures, %v", added, err)
	}

	var request []byte
	livetest.Check(t, pool.QueryRow(t.Context(), "SELECT request FROM daybook.outcomes WHERE scope LIKE 'acme/%' AND key = '2'").Scan(&request))
	resealed := request
	livetest.Check(t, new(keyring.Finder).Reseal(t.Context(), pool, "daybook", "mover", &resealed))
	if same, err := personal.Equal(request[32:], resealed[32:]); !same || !bytes.Equal(request[:32], resealed[:32]) ||
		!slices.Equal(personal.Subjects(resealed[32:]), []string{"mover/u2"}) {
		t.Errorf("the fingerprint has the subjects %q and is equal: %t, %v", personal.Subjects(resealed[32:]), same, err)
	}
}

func TestTagsOfStoredEventsNameTheirSubject(t *testing.T) {
	t.Parallel()
	pool := newDatabase(t)
	events := eventstore.NewCatalog(eventstore.TypeOf[deletionJoined]("guest.joined",
		eventstore.Claims(eventstore.UniqueKey{Name: "email"}, func(e deletionJoined) string { return e.Email })))
	app, _ := deletionApp(t, pool)
	guests := daybook.Aggregate(app, aggregate.Define("guest", deletionMember.Evolve, events))
	livetest.Check(t, app.Migrate(t.Context()))
	acme := apptest.AddTenant(t, app, "acme")
	_, err := guests.Handle(acme, "1", deletionJoin{User: "u1", Email: "ann@example.com"}.Decide)
	livetest.Check(t, err)
	livetest.Exec(t, pool, "DELETE FROM daybook.event_tags")
	_, err = tagadmin.Admin{DB: pool, Schema: "daybook", Writers: []tagadmin.Writer{{Events: events}}}.TagTenant(acme, "acme", 0)
	livetest.Check(t, err)
	if got := livetest.QueryColumn[string](t, pool, "SELECT subject FROM daybook.event_tags"); !slices.Equal(got, []string{"acme/u1"}) {
		t.Errorf("the tags have the subjects %q, want acme/u1", got)
	}
}
