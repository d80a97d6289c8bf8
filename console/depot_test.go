package console_test

import (
	"context"
	"errors"
	"html"
	"log/slog"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/saga"
)

const (
	awkwardKey    = "../a b/100%25.é東?&#+<i>"
	parcelContent = "twelve rubies"
)

type (
	parcelOrdered struct{ Content string }
	parcelCleared struct{}
	parcelStep    struct{ Name string }
	parcelState   struct{ ID, Content string }
)

var parcelType = aggregate.Define("parcel", func(n int, _ parcelOrdered) int { return n + 1 },
	eventstore.NewCatalog(eventstore.TypeOf[parcelOrdered]("parcel.ordered")))

var deliveryEvents = eventstore.NewCatalog(eventstore.TypeOf[parcelOrdered]("parcel.ordered"), eventstore.TypeOf[parcelCleared]("parcel.cleared"))

// depot is the fixture of a parcel service: a store, and a standalone console that is opened as an operator and has only
// the runtime grants. Its workers run in separate Apps.
type depot struct {
	*browser
	pool   *pgxpool.Pool
	app    *daybook.App
	broken atomic.Bool // fails the step "ship" and the view
}

func newDepot(t *testing.T) *depot {
	t.Parallel()
	app, pool := emptyApp(t)
	livetest.Exec(t, pool, "CREATE SCHEMA IF NOT EXISTS readmodels")
	limited := livetest.RuntimeRole(t, pool, "daybook")
	return &depot{browser: visit(t, appOn(t, limited), operator), pool: pool, app: app}
}

// install registers and migrates a new App, and returns a function that starts its workers.
func (d *depot) install(register func(*daybook.App)) (start func() (stop func())) {
	const poll = 20 * time.Millisecond
	app := daybook.New(d.pool, daybook.Config{Logger: slog.New(slog.DiscardHandler),
		Accept:      []string{"view-differs-from-replay"}, // tests damage rows, and the workers must not rebuild them first
		Projections: projection.Config{Attempts: 1}, Sagas: saga.Config{Poll: poll}})
	d.t.Cleanup(app.Close)
	register(app)
	livetest.Check(d.t, app.Migrate(d.t.Context()))
	return func() func() { return livetest.Start(d.t, func(ctx context.Context) error { return app.Run(ctx) }) }
}

func (d *depot) delivery(app *daybook.App) {
	daybook.Command(app, "parcel.step", daybook.Aggregate(app, parcelType), func(c parcelStep, _ int) ([]parcelOrdered, error) {
		if c.Name == "ship" && d.broken.Load() {
			return nil, errors.New("the <carrier> is closed")
		}
		return nil, nil
	})
	send := func(name string) saga.Command[parcelState] {
		return saga.Send(func(p parcelState) (string, parcelStep) { return p.ID, parcelStep{name} })
	}
	app.Sagas(saga.Define(saga.Process[parcelState]{
		Name: "delivery", Version: 1,
		Events: deliveryEvents,
		Start:  saga.StartOn(func(e saga.Event[parcelOrdered]) parcelState { return parcelState{e.Stream.ID, e.Payload.Content} }),
		Steps: []saga.Step[parcelState]{
			{Name: "pack", Do: send("pack"), Undo: send("unpack")},
			{ // never answered
				Name: "customs", If: func(p parcelState) bool { return p.ID == "abroad" }, Do: send("declare"), Undo: send("withdraw"), Deadline: time.Hour,
				Succeeded: []saga.Answer[parcelState]{saga.On(func(p parcelState, _ saga.Event[parcelCleared]) parcelState { return p })},
			},
			{Name: "pay", Do: send("pay"), Pivot: true},
			{Name: "ship", Do: send("ship")},
			{Name: "notify", Together: []saga.Step[parcelState]{{Name: "mail", Do: send("mail")}, {Name: "text", Do: send("text")}}},
		},
	}))
}

// view registers "parcels", which adds its version number for each event.
func (d *depot) view(version int) func(*daybook.App) {
	return func(app *daybook.App) {
		app.Project(projection.View[string, int]{Name: "parcels", Version: version, CompatibleWith: version - 1, ManualSwitch: true, Events: parcelType.Catalog(),
			Folds: []projection.Fold[string, int]{projection.On(projection.ByStream, func(n int, _ projection.Event[parcelOrdered]) int {
				if d.broken.Load() {
					panic("the <scale> is broken")
				}
				return n + version
			})}})
	}
}

func (d *depot) order(keys ...string) {
	for _, key := range keys {
		event, err := parcelType.Catalog().Encode(parcelOrdered{parcelContent})
		livetest.Check(d.t, err)
		_, err = d.app.Store().Append(d.t.Context(), eventstore.To(eventstore.NewStreamID("parcel", key), eventstore.AnyVersion, event))
		livetest.Check(d.t, err)
	}
}

func (d *depot) until(sql string, args ...any) {
	d.t.Helper()
	livetest.Until(d.t, d.pool, sql, sql, args...)
}

// await reloads a page until it has all parts.
func (d *depot) await(address string, parts ...string) (r response) {
	d.t.Helper()
	livetest.Eventually(d.t, address+" shows "+strings.Join(parts, ", "), func() bool {
		r = d.get(address)
		return !slices.ContainsFunc(parts, func(part string) bool { return !r.has(part) })
	}, func() string { return r.text() })
	return r
}

// linkTo returns the first link that starts with prefix.
func (r response) linkTo(prefix string) string {
	r.t.Helper()
	found := regexp.MustCompile(`href="(` + regexp.QuoteMeta(prefix) + `[^"]*)"`).FindStringSubmatch(r.body)
	if found == nil {
		r.t.Fatalf("%s has no link to %s:\n%s", r.url, prefix, r.text())
	}
	return html.UnescapeString(found[1])
}

var actionLink = regexp.MustCompile(`href="(?:saga|projection|deadletter|command)-(\w+)\?`)

// offers checks the verbs of all action links on the page.
func (r response) offers(want string) response {
	r.t.Helper()
	var verbs []string
	for _, found := range actionLink.FindAllStringSubmatch(r.body, -1) {
		verbs = append(verbs, found[1])
	}
	if got := strings.Join(verbs, " "); got != want {
		r.t.Errorf("%s offers %q, want %q:\n%s", r.url, got, want, r.text())
	}
	return r
}
