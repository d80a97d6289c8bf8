package preflight

import (
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"
	"go.uber.org/goleak"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/privacy"
	"github.com/daybook-go/daybook/internal/app/wiring"
	"github.com/daybook-go/daybook/internal/command/buses"
	"github.com/daybook-go/daybook/internal/evolution/names"
	"github.com/daybook-go/daybook/internal/ops/findingstore"
	"github.com/daybook-go/daybook/internal/projection/projector"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/saga"
)

func TestMain(m *testing.M) {
	os.Unsetenv(privacy.KeysetEnv) // a developer's keyset would be a source of keys
	goleak.VerifyTestMain(m)
}

type placed struct {
	Ref   string
	Cents int64
}

// renamedField cannot read a stored [placed] in full.
type renamedField struct {
	Ref    string
	Amount int64
}

func placedAs[E any](opts ...eventstore.TypeOption) *eventstore.Catalog {
	return eventstore.NewCatalog(eventstore.TypeOf[E]("order.placed", opts...))
}

var events = placedAs[placed]()

// option registers a part of a release, or changes a setting.
type option func(*Release)

func withAggregate(category string, catalog *eventstore.Catalog) option {
	return func(r *Release) {
		r.Program.Aggregates = append(r.Program.Aggregates, wiring.Aggregate{Category: category, Events: catalog})
	}
}

var orders = withAggregate("order", events)

func tenants(r *Release) { r.Tenants = true }

type total struct{ Cents int64 }

func sum(row total, e projection.Event[placed]) total { return total{row.Cents + e.Payload.Cents} }

func totalsView(name string, fold func(total, projection.Event[placed]) total) projection.View[string, total] {
	folds := []projection.Fold[string, total]{projection.On(projection.ByStream, fold)}
	return projection.View[string, total]{Name: name, Version: 1, Events: events, Inline: true, Folds: folds}
}

func withView(view projection.Definition) option {
	return func(r *Release) { r.Program.Inline = append(r.Program.Inline, view) }
}

var totals = withView(totalsView("totals", sum))

type pay struct{}

// withCheckout registers a saga with one step.
func withCheckout(version int, step string) option {
	definition := saga.Define(saga.Process[total]{
		Name: "checkout", Version: version, Events: events,
		Start: saga.StartOn(func(saga.Event[placed]) total { return total{} }),
		Steps: []saga.Step[total]{{Name: step, Do: saga.Send(func(total) (string, pay) { return "1", pay{} }), NothingToUndo: "test"}},
	})
	return func(r *Release) { r.Program.Sagas = append(r.Program.Sagas, definition) }
}

// fixture is a database against which a test runs checks.
type fixture struct {
	*testing.T
	Target
	log            livetest.LogBuffer
	raised, passed []string // the names of the rows
}

func newFixture(t *testing.T, pool *pgxpool.Pool) *fixture {
	return &fixture{T: t, Target: Target{Pool: pool}}
}

// open gives the fixture a store that maintains the inline views.
func (f *fixture) open(inline ...projection.Definition) {
	cfg := pgstore.Config{Logger: f.log.Logger()}
	if len(inline) > 0 {
		cfg.Inline = projector.ForStore(inline...)
	}
	store, err := pgstore.New(f.Context(), f.Pool, cfg)
	livetest.Check(f, err)
	f.Cleanup(store.Close)
	f.Store = store
}

func (f *fixture) release(options ...option) *Checker {
	r := Release{Program: new(wiring.Program), Bus: buses.New(buses.Config{})}
	r.Settings = Settings{Schema: "daybook", Logger: f.log.Logger(), RunsSagas: true, RunsMessaging: true}
	for _, change := range options {
		change(&r)
	}
	return New(r)
}

// install installs a release, as App.Migrate does.
func (f *fixture) install(options ...option) *Checker {
	f.Helper()
	c := f.release(options...)
	program := c.release.Program
	record, err := c.Migrate(f.Context(), f.Pool)
	livetest.Check(f, err)
	livetest.Check(f, program.Tags(f.Pool, "daybook").Install(f.Context()))
	livetest.Check(f, projector.Install(f.Context(), f.Pool, program.Projections()...))
	livetest.Check(f, program.InstallSagas(f.Context(), f.Pool, "daybook", nil, false))
	livetest.Check(f, record())
	return c
}

// place appends a [placed] to a new stream.
func (f *fixture) place(category, id string) {
	f.Helper()
	f.handle(aggregate.NewRepository(f.Store, aggregate.Define(category, addCents, events)), id)
}

func addCents(cents int64, e placed) int64 { return cents + e.Cents }

func (f *fixture) handle(repository *aggregate.Repository[int64, placed], id string) {
	f.Helper()
	_, err := repository.Handle(f.Context(), id, func(int64) ([]placed, error) { return []placed{{Ref: "A", Cents: 5}}, nil })
	livetest.Check(f, err)
}

func (f *fixture) exec(sql string, args ...any) {
	f.Helper()
	livetest.Exec(f, f.Pool, sql, args...)
}

// run runs one row of the table, and returns its refusal or its findings as text.
func (f *fixture) run(c *Checker, name string) string {
	f.Helper()
	i := slices.IndexFunc(table, func(row check) bool { return row.name == name })
	if i < 0 {
		f.Fatalf("the table has no row %q", name)
	}
	in := c.input(f.Target)
	in.isGone = func(n names.Name) bool { return !c.release.Program.HasSaga(n.Name) }
	if refuse := table[i].refuse; refuse != nil {
		if err := refuse(f.Context(), in, new(outcome)); err != nil {
			return err.Error()
		}
		return ""
	}
	found, err := table[i].find(f.Context(), in)
	livetest.Check(f, err)
	return ids(found)
}

func ids(found []Finding) string {
	var all []string
	for _, f := range found {
		all = append(all, f.ID())
	}
	return strings.Join(all, " ")
}

// raises requires want in the refusal of a row, or in the IDs of its findings.
func (f *fixture) raises(c *Checker, name, want string) {
	f.Helper()
	f.raised = append(f.raised, name)
	if got := f.run(c, name); !strings.Contains(got, want) {
		f.Errorf("%s: got %q, want %q", name, got, want)
	}
}

func (f *fixture) passes(c *Checker, rows ...string) {
	f.Helper()
	f.passed = append(f.passed, rows...)
	for _, name := range rows {
		if got := f.run(c, name); got != "" {
			f.Errorf("%s: got %q, want nothing", name, got)
		}
	}
}

func (f *fixture) stored() string {
	f.Helper()
	list, err := findingstore.List(f.Context(), f.Pool, "daybook")
	livetest.Check(f, err)
	var found []Finding
	for _, s := range list {
		found = append(found, s.Finding)
	}
	return ids(found)
}

func (f *fixture) wantStored(want string) {
	f.Helper()
	if got := f.stored(); got != want {
		f.Errorf("the stored findings are %q, want %q", got, want)
	}
}
