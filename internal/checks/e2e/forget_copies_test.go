package e2e_test

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/privacy"
	"github.com/daybook-go/daybook/eventstore/privacy/erasure"
	"github.com/daybook-go/daybook/internal/ops/erasing"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/outbox"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/projection/admin"
	"github.com/daybook-go/daybook/projection/window"
	"github.com/daybook-go/daybook/saga"
)

// Visited has no personal fields.
type Visited struct{ Card string }

var visitEvents = eventstore.NewCatalog(eventstore.TypeOf[Visited]("club.visited"))

// visit appends a Visited event for each person. It waits for the workers before and afterwards.
func (fx privacyFixture) visit(app cardApp, people ...string) {
	fx.Helper()
	livetest.Check(fx, app.WaitIdle(fx.longContext()))
	for _, person := range people {
		data, err := visitEvents.Encode(Visited{"of-" + person})
		livetest.Check(fx, err)
		_, err = app.Store().Append(fx.Context(), eventstore.To(eventstore.NewStreamID("visit", person), eventstore.AnyVersion, data))
		livetest.Check(fx, err)
	}
	livetest.Check(fx, app.WaitIdle(fx.longContext()))
}

// visitLog returns a projection that stores an email address for each visit. The SQL expression emailSQL selects the
// address, and can use the card's ID as $1.
func visitLog(name string, declareTables bool, emailSQL string) projection.Projection {
	p := projection.Projection{
		Name: name, Version: 1, ForeignTables: true, Effects: projection.FromBeginning, Events: visitEvents,
		Setup: func(ctx context.Context, tx pgx.Tx) error {
			_, err := tx.Exec(ctx, "CREATE TABLE "+name+" (key text, email text)")
			return err
		},
		Handlers: []projection.Handler{projection.Handle(func(ctx context.Context, _ pgx.Tx, e projection.Event[Visited]) error {
			projection.Queue(ctx, "INSERT INTO "+name+" VALUES ($1, ("+emailSQL+"))", e.Payload.Card)
			return nil
		})},
	}
	if declareTables {
		p.Tables = []string{name}
	}
	if source := projectionInSQL.FindStringSubmatch(emailSQL); source != nil {
		p.Reads = source[1:]
	}
	return p
}

var projectionInSQL = regexp.MustCompile(`FROM \w+\.(\w+)`)

// lookupLog is like visitLog, but looks up the address in Go, outside the projection's transaction.
func lookupLog(name string, lookUpEmail func(ctx context.Context, card string) (string, error), reads ...string) projection.Projection {
	p := visitLog(name, true, "")
	p.Reads = reads
	p.Handlers[0] = projection.Handle(func(ctx context.Context, _ pgx.Tx, e projection.Event[Visited]) error {
		address, err := lookUpEmail(ctx, e.Payload.Card)
		projection.Queue(ctx, "INSERT INTO "+name+" VALUES ($1, $2)", e.Payload.Card, address)
		return err
	})
	return p
}

// erasureFindingIDs returns the sorted IDs of the findings about erasure.
func (fx privacyFixture) erasureFindingIDs(app *daybook.App) (ids []string) {
	fx.Helper()
	found, err := app.Findings(fx.Context())
	livetest.Check(fx, err)
	for _, f := range found {
		if strings.HasPrefix(f.Code, "eras") {
			ids = append(ids, f.ID())
		}
	}
	slices.Sort(ids)
	return ids
}

func TestForgetFollowsCopiesBetweenReadModels(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	fx, view := newPrivacyFixture(t), cardView("async", 1, false)
	var app cardApp
	app = fx.newApp(view, visitLog("joined", true, "SELECT email FROM readmodels.async WHERE key = $1"),
		lookupLog("fetched", func(ctx context.Context, card string) (string, error) {
			row, err := view.Get(ctx, fx.pool, card)
			return row.Email, err
		}, view.Name),
		lookupLog("loaded", func(ctx context.Context, card string) (string, error) {
			loaded, err := app.cards.Load(ctx, card)
			return loaded.State.Email, err
		}),
		visitLog("a_chained", true, "SELECT max(email) FROM readmodels.joined WHERE key = $1"), visitLog("unrelated", true, "NULL"))
	fx.enrol(fx.start(app), "ann", "bob")
	fx.visit(app, "ann", "bob")
	fx.visit(app, "ann", "bob") // the second visit ensures that the chained projection finds an address
	const copies = "async_v1.email joined.email fetched.email loaded.email a_chained.email stream_snapshots.data"
	fx.wantEmailIn(fx.dumpTables(), "ann", copies)
	livetest.Exec(t, fx.pool, "UPDATE unrelated_v1.unrelated SET email = 'kept'") // a rebuild would overwrite this marker
	livetest.Exec(t, fx.pool, "CREATE MATERIALIZED VIEW report AS SELECT count(*) FROM readmodels.async")

	status := fx.forget(app, "ann")
	dump := fx.dumpTables()
	fx.wantEmailIn(dump, "ann", "")
	fx.wantEmailIn(dump, "bob", copies)
	if got := fmt.Sprint(fx.erasureFindingIDs(app.App)); got != "[erasure-unchecked:report erasure-unchecked:unrelated]" || len(status.Unchecked) != 2 || !strings.Contains(dump, "kept") {
		t.Errorf("findings %s, status %+v", got, status)
	}
}

func TestForgetWaitsForReadersThatCannotBeRebuilt(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	fx := newPrivacyFixture(t)
	const join = "SELECT email FROM readmodels.inline WHERE key = $1"
	logs := []projection.Projection{visitLog("joined", false, join), visitLog("joined_inline", false, join), visitLog("unrelated", false, "NULL"), visitLog("unrelated_inline", false, "NULL")}
	logs[1].Inline, logs[3].Inline = true, true
	visits := projection.View[string, Card]{Name: "visits", Version: 1, Inline: true, Events: visitEvents, Folds: []projection.Fold[string, Card]{
		projection.On(projection.ByStream, func(c Card, _ projection.Event[Visited]) Card { return c }),
	}}
	deploy := func() cardApp {
		return fx.start(fx.newApp(cardView("inline", 1, true), visits, logs[0], logs[1], logs[2], logs[3]))
	}
	app := deploy()
	fx.enrol(app, "ann")
	fx.visit(app, "ann")
	status, err := app.Forget(fx.longContext(), "ann", "support", "test")
	if !errors.Is(err, erasure.ErrPending) || len(status.Pending) != 2 || strings.Count(err.Error(), "reads inline and cannot be rebuilt") != 2 {
		t.Fatalf("got %+v, %v, want ErrPending for two projections that cannot be rebuilt", status, err)
	}
	addCallbacks := func(logs []projection.Projection) {
		app.Close()
		for i, p := range logs {
			logs[i].OnForget = func(ctx context.Context, tx pgx.Tx, subject string) error {
				_, err := tx.Exec(ctx, "DELETE FROM "+p.Name+" WHERE key = 'of-' || $1", subject)
				return err
			}
		}
		app = deploy()
	}
	addCallbacks(logs[:2])
	if status := fx.forget(app, "ann"); len(status.Unchecked) != 2 {
		t.Errorf("got unchecked copies %q, want 2", status.Unchecked)
	}
	fx.wantEmailIn(fx.dumpTables(), "ann", "")

	addCallbacks(logs[2:])
	livetest.Until(t, fx.pool, "OnForget is called for the completed erasure", "SELECT NOT EXISTS (TABLE unrelated UNION ALL TABLE unrelated_inline)")
	if status := fx.forget(app, "ann"); len(status.Unchecked) != 0 {
		t.Errorf("got unchecked copies %q, want none", status.Unchecked)
	}
}

func TestForgetReportsWritesToUndeclaredTables(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	fx := newPrivacyFixture(t)
	list := mailingList("list", true, false)
	list.Handlers = append(list.Handlers, projection.Handle(func(ctx context.Context, _ pgx.Tx, e projection.Event[Enrolled]) error {
		if !projection.Replaying(ctx) {
			projection.Queue(ctx, "INSERT INTO sent VALUES ($1)", e.Payload.Email)
		}
		return nil
	}))
	livetest.Exec(t, fx.pool, "CREATE TABLE sent (email text)")
	app := fx.start(fx.newApp(list))
	fx.enrol(app, "ann", "bob")
	livetest.Check(t, app.WaitIdle(fx.longContext()))
	fx.forget(app, "ann")
	livetest.Check(t, admin.New(fx.pool, "").Rebuild(t.Context(), "list"))
	livetest.Until(t, fx.pool, "the rebuild ends", "SELECT min(version) > 0 FROM daybook.projection_versions")
	if status := fx.forget(app, "ann"); len(status.Unchecked) != 1 {
		t.Errorf("a table outside Tables is not reported: %+v", status)
	}
}

func TestForgetWaitsForAMissingPrivilege(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	fx := newPrivacyFixture(t)
	fx.enrol(fx.newApp(), "ann", "bob")
	worker := livetest.RuntimeRole(t, fx.pool, "daybook")
	role := pgx.Identifier{livetest.QueryValue[string](t, worker, "SELECT current_user")}.Sanitize()
	request := erasure.Request{Subject: "bob", Actor: "support", Reason: "test"}
	livetest.Exec(t, fx.pool, "REVOKE EXECUTE ON FUNCTION daybook.erase_all_copies FROM "+role)
	_, err := erasing.New(worker, "").Await(fx.longContext(), request)
	apptest.WantError(t, err, "permission denied for function erase_all_copies")

	livetest.Exec(t, fx.pool, "GRANT EXECUTE ON FUNCTION daybook.erase_all_copies TO "+role)
	_, err = erasing.New(worker, "").Await(fx.longContext(), request)
	livetest.Check(t, err)
	dump := fx.dumpTables()
	fx.wantEmailIn(dump, "bob", "")
	fx.wantEmailIn(dump, "ann", "stream_snapshots.data")
}

type (
	pupil[Tagged any] struct {
		ID      int `privacy:"subject"`
		Details Tagged
	}
	plainNick  struct{ Nick string }
	taggedNick struct {
		Nick string `privacy:"personal"`
	}
	// signedUp is stored by the first release, and signedUpTagged by the second.
	signedUp struct {
		Member string `privacy:"subject"`
		Email  string `privacy:"personal"`
		Tel    string
		Pupils map[string][]pupil[plainNick]
	}
	signedUpTagged struct {
		Member string `privacy:"subject"`
		Email  string `privacy:"personal"`
		Phone  string `privacy:"personal" json:"number"`
		Fax    string `privacy:"personal"`
		Pupils map[string][]pupil[taggedNick]
	}
)

func TestForgetFindsFieldsThatWereTaggedLater(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	for _, codec := range []eventstore.Codec{eventstore.Msgpack, eventstore.JSON} {
		t.Run(codec.ContentType(), func(t *testing.T) {
			t.Parallel()
			fx, cfg := newPrivacyFixture(t), daybook.Config{}
			cfg.Privacy.KMS = privacy.LocalKeyset(fx.keyset)
			first := daybook.New(fx.pool, cfg)
			members := daybook.Aggregate(first, aggregate.Define("member", func(n int, _ signedUp) int { return n },
				eventstore.NewCatalog(eventstore.TypeOf[signedUp]("signed_up", eventstore.EncodedAs(codec)))))
			livetest.Check(t, first.Migrate(t.Context()))
			for _, e := range []signedUp{
				{"ann", emailOf("ann"), "555-0100", nil},
				{"bob", emailOf("bob"), "", map[string][]pupil[plainNick]{"piano": {{300, plainNick{"Mo"}}, {301, plainNick{}}}}},
			} {
				_, err := members.Handle(t.Context(), "of-"+e.Member, func(int) ([]signedUp, error) { return []signedUp{e}, nil })
				livetest.Check(t, err)
			}
			first.Close()

			app := daybook.New(fx.pool, cfg)
			t.Cleanup(app.Close)
			renamed := map[bool]string{true: "number", false: "Phone"}[codec == eventstore.JSON]
			events := eventstore.NewCatalog(eventstore.TypeOf[signedUpTagged]("signed_up", eventstore.EncodedAs(codec), eventstore.RenameField(1, "Tel", renamed)))
			daybook.Aggregate(app, aggregate.Define("member", func(n int, _ signedUpTagged) int { return n }, events))
			app.Project(projection.View[string, Card]{Name: "phones", Version: 1, Events: events, Folds: []projection.Fold[string, Card]{
				projection.On(projection.ByStream, func(_ Card, e projection.Event[signedUpTagged]) Card { return Card{Email: e.Payload.Phone} }),
			}})
			livetest.Check(t, fx.start(cardApp{App: app}).WaitIdle(fx.longContext()))

			want := map[string]string{"ann": "field Tel of", "300": "field Pupils.*.Details.Nick of", "bob": "", "301": ""}
			for subject := range want {
				livetest.Check(t, app.Erasures().Start(t.Context(), erasure.Request{Subject: subject, Actor: "support", Reason: "test"}))
			}
			for subject, field := range want {
				status, err := app.Forget(fx.longContext(), subject, "support", "test")
				if field == "" && (err != nil || status.Unencrypted != 0) ||
					field != "" && (!errors.Is(err, daybook.ErrFinding) || status.Unencrypted != 1 || len(status.NotErased) != 1 || !strings.HasPrefix(status.NotErased[0], field)) {
					t.Errorf("%+v, %v, want %q", status, err, field)
				}
			}
			if got := livetest.QueryValue[string](t, fx.pool, "SELECT email FROM readmodels.phones WHERE key = 'of-ann'"); got != privacy.ErasedFor("ann") {
				t.Errorf("the view has %q", got)
			}
			if got := fmt.Sprint(fx.erasureFindingIDs(app)); got != "[erasure-incomplete]" {
				t.Errorf("findings %s", got)
			}
		})
	}
}

func TestPendingErasuresShareOneScanAndOneRebuild(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	fx := newPrivacyFixture(t)
	app := fx.start(fx.newApp(cardView("async", 1, false)))
	var people []string
	for i := range 30 {
		people = append(people, fmt.Sprint("person", i))
	}
	fx.enrol(app, append(people, "bob")...)
	livetest.Check(t, app.WaitIdle(fx.longContext()))
	app.Close()
	livetest.Exec(t, fx.pool, `
CREATE TABLE steps (step text, tx xid8 DEFAULT pg_current_xact_id());
CREATE FUNCTION count_step() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN INSERT INTO public.steps VALUES (TG_ARGV[0]); RETURN NULL; END $$;
CREATE TRIGGER scan AFTER UPDATE OF events ON daybook.erasures FOR EACH ROW EXECUTE FUNCTION count_step('scan');
CREATE TRIGGER rebuild AFTER INSERT ON daybook.projection_versions FOR EACH ROW EXECUTE FUNCTION count_step('rebuild');
CREATE TRIGGER rebuild AFTER INSERT ON daybook.projection_checks FOR EACH ROW EXECUTE FUNCTION count_step('rebuild');
CREATE TRIGGER copies AFTER UPDATE ON daybook.schedule_firings EXECUTE FUNCTION count_step('copies')`)
	for _, person := range people {
		livetest.Check(t, app.Erasures().Start(t.Context(), erasure.Request{Subject: person, Actor: "support", Reason: "test"}))
	}
	fx.start(fx.newApp(cardView("async", 1, false)))
	fx.start(fx.newApp(cardView("async", 1, false)))
	fx.awaitErasures()
	got := livetest.QueryColumn[string](t, fx.pool, `
SELECT step || ' ' || CASE step WHEN 'scan' THEN count(DISTINCT tx) ELSE count(*) END FROM steps GROUP BY step ORDER BY step`)
	if want := "[copies 2 rebuild 1 scan 1]"; fmt.Sprint(got) != want {
		t.Errorf("got step counts %v, want %s", got, want)
	}
	dump := fx.dumpTables()
	for _, person := range people {
		fx.wantEmailIn(dump, person, "")
	}
	fx.wantEmailIn(dump, "bob", "async_v1.email stream_snapshots.data")
	if !livetest.QueryValue[bool](t, fx.pool, "SELECT bool_and(events = 1) FROM daybook.erasures") {
		t.Error("the events were not counted per subject")
	}
}

func TestForgetWaitsForMissingHistory(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	fx := newPrivacyFixture(t)
	app := fx.newApp()
	fx.enrol(app, "ann")
	table := livetest.QueryValue[string](t, fx.pool, "SELECT tableoid::regclass::text FROM daybook.events")
	bounds := livetest.QueryValue[string](t, fx.pool, "SELECT pg_get_expr(relpartbound, oid) FROM pg_class WHERE oid = $1::text::regclass", table)
	livetest.Exec(t, fx.pool, "ALTER TABLE daybook.events DETACH PARTITION "+table)
	if _, err := app.Forget(fx.longContext(), "ann", "support", "test"); !errors.Is(err, erasure.ErrPending) || !errors.Is(err, eventstore.ErrHistory) {
		t.Errorf("with the subject's events detached: got %v, want ErrPending and ErrHistory", err)
	}
	livetest.Exec(t, fx.pool, "ALTER TABLE daybook.events ATTACH PARTITION "+table+" "+bounds)
	if status := fx.forget(app, "ann"); status.Events != 1 {
		t.Errorf("got %+v, want 1 erased event", status)
	}
}

func TestForgetReportsCopiesOutsideReadModels(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	fx := newPrivacyFixture(t)
	type invite struct{ Guest, Contact string }
	type taggedInvite struct {
		Guest   string `privacy:"subject"`
		Contact string `privacy:"personal"`
	}
	logins := func(name string, onFire func(context.Context, pgx.Tx, window.Row[int]) error) projection.Definition {
		return window.New(window.Config[int]{
			Name: name, Version: 1, Events: cardEvents, Windows: window.Tumbling(time.Hour), OnFire: onFire,
			Folds: []window.Fold[int]{window.On(
				func(e projection.Event[Enrolled]) (string, time.Time) { return e.Payload.Email, time.Unix(1, 0) },
				func(n int, _ projection.Event[Enrolled]) (int, error) { return n + 1, nil })},
		})
	}
	windows := []projection.Definition{logins("quiet", nil), logins("firing", func(context.Context, pgx.Tx, window.Row[int]) error { return nil })}
	first := fx.newApp(windows...)
	first.Relay(apptest.NewRecorder())
	registerInvites(first, func(e Enrolled) invite { return invite{e.Person, e.Email} })
	fx.enrol(fx.start(first), "ann")
	livetest.Check(t, pgx.BeginFunc(t.Context(), fx.pool, func(tx pgx.Tx) error {
		return outbox.Enqueue(t.Context(), tx, outbox.Message{Topic: "crm", Key: "ann", Type: "contact", Data: []byte(emailOf("ann"))})
	}))
	livetest.Check(t, first.WaitIdle(fx.longContext()))
	first.Close()

	app := fx.newApp(windows...)
	app.Relay(apptest.NewRecorder())
	registerInvites(app, func(e Enrolled) taggedInvite { return taggedInvite{e.Person, e.Email} })
	status := fx.forget(fx.start(app), "ann")
	notErased := strings.Join(status.NotErased, "; ")
	if status.Unencrypted != 0 || !strings.Contains(notErased, `field Contact of command "card.invite"`) || !strings.Contains(notErased, `field Contact of saga state "invites v1"`) {
		t.Errorf("got %+v, want the command's and the saga's Contact fields reported as not erased", status)
	}
	var named []string
	for _, f := range status.Findings() {
		named = append(named, f.Subject)
	}
	if slices.Sort(named); fmt.Sprint(named) != "[ firing outbox-relay saga-invites]" {
		t.Errorf("got unchecked copies %q, want the firing window, the relay and the saga", status.Unchecked)
	}
}

// registerInvites adds a saga that stores an invitation as its state, and sends it as a command.
func registerInvites[I any](app cardApp, invite func(Enrolled) I) {
	daybook.Command(app.App, "card.invite", app.cards, func(I, Card) ([]Enrolled, error) { return nil, nil })
	app.Sagas(saga.Define(saga.Process[I]{
		Name: "invites", Version: 1, Events: cardEvents,
		Start: saga.StartOn(func(e saga.Event[Enrolled]) I { return invite(e.Payload) }),
		Steps: []saga.Step[I]{{Name: "invite", Do: saga.Send(func(s I) (string, I) { return "desk", s }), Pivot: true}},
	}))
}
