package e2e_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/saga"
	"github.com/daybook-go/daybook/snapshot"
)

type (
	tillRung     struct{ Cents int64 }
	tillRing     struct{ Cents int64 }
	tillApproved struct{}
	tillState    struct{ Cents, Sales int64 }
	tillRow      struct{ Cents, Sales int64 }
	tillReview   struct{ Till string }
)

var saleEvents = eventstore.NewCatalog(eventstore.TypeOf[tillRung]("till.rung"))

// tillLarge is an amount that only the tills in largeTills have.
const tillLarge = 5000

var largeTills = []string{"03", "07", "11"}

// tillRelease is the code of one release. The tests change its fields.
type tillRelease struct {
	cfg       daybook.Config
	events    *eventstore.Catalog
	aggregate func(*daybook.App, tillRelease)
	evolve    func(tillState, tillRung) tillState
	revision  int
	views     []projection.Definition
	sagas     []saga.Definition
}

func deployedTills() tillRelease {
	r := tillRelease{cfg: oneAttempt(), events: saleEvents}
	r.cfg.MaxConns = apptest.FewConns
	r.evolve = func(s tillState, e tillRung) tillState { return tillState{s.Cents + e.Cents, s.Sales + 1} }
	r.aggregate = func(app *daybook.App, r tillRelease) { registerTills(app, r, r.evolve) }
	r.views = []projection.Definition{tillView("takings", 1, addSale)}
	return r
}

func registerTills[S any](app *daybook.App, r tillRelease, evolve func(S, tillRung) S) {
	policy := snapshot.Every(2)
	policy.Revision = r.revision
	tills := daybook.Aggregate(app, aggregate.Define("till", evolve, r.events), app.Snapshots(policy))
	daybook.Command(app, "till.ring", tills, func(c tillRing, _ S) ([]tillRung, error) { return []tillRung{tillRung(c)}, nil })
}

func addSale(r tillRow, e projection.Event[tillRung]) tillRow {
	return tillRow{r.Cents + e.Payload.Cents, r.Sales + 1}
}

// capSale differs from addSale for large amounts.
func capSale(r tillRow, e projection.Event[tillRung]) tillRow {
	return tillRow{r.Cents + min(e.Payload.Cents, 1000), r.Sales + 1}
}

func tillView[S any](name string, version int, fold func(S, projection.Event[tillRung]) S) projection.View[string, S] {
	return projection.View[string, S]{Name: name, Version: version, CompatibleWith: version - 1, Events: saleEvents, Folds: []projection.Fold[string, S]{
		projection.On(projection.ByStream, fold),
	}}
}

// reviewSaga waits in a step for an approval that never comes.
func reviewSaga[S any](version int, step string) saga.Definition {
	events := eventstore.NewCatalog(eventstore.TypeOf[tillRung]("till.rung"), eventstore.TypeOf[tillApproved]("review.approved"))
	return saga.Define(saga.Process[S]{
		Name: "review", Version: version, Events: events,
		Start: saga.StartOn(func(e saga.Event[tillRung]) (state S) {
			if review, ok := any(&state).(*tillReview); ok {
				review.Till = e.Stream.ID
			}
			return state
		}),
		Steps: []saga.Step[S]{{
			Name: step, Do: saga.Wait[S](), Earlier: saga.CountEarlier, Deadline: time.Hour, NothingToUndo: "only waits",
			Succeeded: []saga.Answer[S]{saga.OnKey(
				saga.KeyOf(func(e saga.Event[tillApproved]) string { return e.Stream.ID }),
				func(s S, _ saga.Event[tillApproved]) S { return s })},
		}},
	})
}

func (r tillRelease) app(t *testing.T, pool *pgxpool.Pool) *daybook.App {
	app := daybook.New(pool, r.cfg)
	t.Cleanup(app.Close)
	r.aggregate(app, r)
	app.Project(r.views...)
	app.Sagas(r.sagas...)
	return app
}

// fill deploys r in a new database, gives each of 12 tills two sales and a snapshot, and stops the App.
func (r tillRelease) fill(t *testing.T) *pgxpool.Pool {
	pool := pgtest.New(t)
	app := r.app(t, pool)
	livetest.Check(t, app.Migrate(t.Context()))
	livetest.Check(t, app.Run(t.Context(), func(ctx context.Context) error {
		ringTills(ctx, t, app)
		livetest.Until(t, pool, "each till has a snapshot", "SELECT count(*) = 12 FROM daybook.stream_snapshots")
		return app.WaitIdle(ctx)
	}))
	return pool
}

func ringTills(ctx context.Context, t *testing.T, app *daybook.App) {
	t.Helper()
	for n := range 12 {
		id := fmt.Sprintf("%02d", n)
		amounts := []int64{100, 200}
		if slices.Contains(largeTills, id) {
			amounts[0] = tillLarge
		}
		for _, cents := range amounts {
			_, err := app.Send(ctx, id, tillRing{cents})
			livetest.Check(t, err)
		}
	}
}

type rehearser interface {
	Rehearse(context.Context) (daybook.Rehearsal, error)
}

// wantProblems rehearses, and checks the problems that are not accepted.
func wantProblems(ctx context.Context, t *testing.T, app rehearser, want ...string) daybook.Rehearsal {
	t.Helper()
	report, err := app.Rehearse(ctx)
	livetest.Check(t, err)
	var got []string
	for _, p := range report.Parts {
		if p.Problem != "" && !p.Accepted {
			got = append(got, p.Problem)
		}
	}
	if got = slices.Compact(got); !slices.Equal(got, want) || errors.Is(report.Err(), daybook.ErrRehearsal) != (len(want) > 0) {
		t.Fatalf("got the problems %q and the error %v, want %q:\n%s", got, report.Err(), want, report)
	}
	wantInReport(t, report, "not compared: decisions")
	return report
}

// wantPart checks the first part with a kind and a name, which are separated by a space.
func wantPart(t *testing.T, report daybook.Rehearsal, title string, checked int64, affected ...string) daybook.RehearsalPart {
	t.Helper()
	i := slices.IndexFunc(report.Parts, func(p daybook.RehearsalPart) bool { return p.Kind+" "+p.Name == title })
	if i < 0 {
		t.Fatalf("the report lacks %s:\n%s", title, report)
	}
	p := report.Parts[i]
	if p.Checked != checked || p.Affected != int64(len(affected)) || !slices.Equal(p.Keys, affected) {
		t.Errorf("%s: got %d of %d, %q; want %q of %d:\n%s", title, p.Affected, p.Checked, p.Keys, affected, checked, report)
	}
	return p
}

func wantInReport(t *testing.T, report daybook.Rehearsal, texts ...string) {
	t.Helper()
	for _, text := range texts {
		if !strings.Contains(report.String(), text) {
			t.Errorf("the report lacks %q:\n%s", text, report)
		}
	}
}

// databaseContents returns a digest of each table, and the value of each sequence.
func databaseContents(t *testing.T, pool *pgxpool.Pool) []string {
	return livetest.QueryColumn[string](t, pool, `
SELECT c.oid::regclass || ' ' || md5(query_to_xml(format('SELECT x::text FROM %s x ORDER BY 1', c.oid::regclass), false, false, '')::text)
  FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
 WHERE c.relkind = 'r' AND n.nspname NOT IN ('pg_catalog', 'information_schema')
UNION ALL SELECT sequencename || ' ' || coalesce(last_value, 0) FROM pg_sequences ORDER BY 1`)
}

// keepsContents returns a function that fails the test if the database has changed meanwhile.
func keepsContents(t *testing.T, pool *pgxpool.Pool) (check func()) {
	before := databaseContents(t, pool)
	return func() {
		t.Helper()
		for _, table := range databaseContents(t, pool) {
			if !slices.Contains(before, table) {
				t.Errorf("a rehearsal has changed %s", table)
			}
		}
	}
}
