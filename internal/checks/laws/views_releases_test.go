package laws

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strconv"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"pgregory.net/rapid"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/projection"
)

// Law 3 across deployments: after any series of changes and rollbacks, a view has the rows of the code that runs.
func TestViewsHaveTheRowsOfTheirCode(t *testing.T) {
	testscale.Long(t)
	checkExactly(t, max(testscale.N(30), 1), func(r *rapid.T) {
		inline := rapid.Bool().Draw(r, "inline")
		changes := []string{"unchanged", "forgotten version", "same meaning", "other unit", "rollback", "rollback"}
		if !inline { // workers rebuild no inline view
			changes = append(changes, "accepted")
		}
		changes = rapid.Permutation(changes).Draw(r, "changes")
		if !t.Run("program", func(t *testing.T) {
			w := newReleasesWorld(t, inline)
			for _, change := range changes {
				w.change(change)
			}
		}) {
			r.Fatalf("the law fails for %q (inline: %t)", changes, inline)
		}
	})
}

// viewsRelease is a program whose view multiplies each amount by factor.
type viewsRelease struct {
	number, version, compatibleWith, factor int
	inline                                  bool
	accept                                  string
}

func (r viewsRelease) view() projection.View[string, int] {
	add := func(sum int, e projection.Event[viewsEvent]) int { return sum + r.factor*e.Payload.N }
	return projection.View[string, int]{
		Name: "sums", Version: r.version, CompatibleWith: r.compatibleWith, Inline: r.inline, Events: viewsCatalog,
		Folds: []projection.Fold[string, int]{projection.On(projection.ByStream, add)},
	}
}

// newRelease returns an App that counts as a release of its own, because its Accept list has that number.
func newRelease(t *testing.T, pool *pgxpool.Pool, number int, accept string, projections ...projection.Definition) *daybook.App {
	app := daybook.New(pool, daybook.Config{
		Accept: []string{fmt.Sprint("release:", number), accept}, Lease: 2 * time.Second, MaxConns: apptest.FewConns,
		Logger: slog.New(slog.NewTextHandler(t.Output(), nil)),
	})
	t.Cleanup(app.Close)
	app.Project(projections...)
	return app
}

// releasesWorld is a store on which one release runs at a time.
type releasesWorld struct {
	t       *testing.T
	pool    *pgxpool.Pool
	app     *daybook.App
	history []viewsRelease // the last one runs
	numbers int
	amount  int // the oracle: the sum of the only stream
}

func newReleasesWorld(t *testing.T, inline bool) *releasesWorld {
	w := &releasesWorld{t: t, pool: pgtest.New(t)}
	w.deploy(viewsRelease{version: 1, factor: 1, inline: inline})
	return w
}

func (w *releasesWorld) migrate(r viewsRelease) error {
	app := newRelease(w.t, w.pool, r.number, r.accept, r.view())
	defer app.Close()
	return app.Migrate(w.t.Context())
}

func (w *releasesWorld) change(change string) {
	running := w.history[len(w.history)-1]
	next := running
	w.numbers++
	next.number, next.accept = w.numbers, ""
	switch change {
	case "forgotten version":
		next.factor++
		apptest.WantError(w.t, w.migrate(next), "1 of 1 sampled rows differ", "raise its Version")
		return
	case "accepted":
		next.factor++
		next.accept = "rows-change:sums"
	case "same meaning", "other unit":
		next.version = w.numbers + 1
		if next.compatibleWith = 0; change == "other unit" {
			next.factor *= 100
		}
		apptest.WantError(w.t, w.migrate(next), "CompatibleWith: "+strconv.Itoa(running.version))
		if next.compatibleWith = running.version; change == "other unit" {
			next.compatibleWith = projection.NoVersion
		}
		livetest.Check(w.t, w.migrate(next))
		got, err := next.view().Get(w.t.Context(), w.pool, "1")
		if _, building := errors.AsType[*projection.RebuildingError](err); got != next.factor*w.amount && !(building && change == "other unit") {
			w.t.Errorf("before its switch, %+v reads %d (error %v), want %d", next, got, err, next.factor*w.amount)
		}
	case "rollback":
		if len(w.history) == 1 {
			return
		}
		next = w.history[len(w.history)-2]
		w.history = w.history[:len(w.history)-2]
	}
	w.deploy(next)
}

// deploy replaces the running release, appends an event, and waits until the active version has the rows of r.
func (w *releasesWorld) deploy(r viewsRelease) {
	t := w.t
	if w.app != nil {
		w.app.Close()
		livetest.Exec(t, w.pool, "UPDATE daybook.projection_versions SET corrected_by = ''") // all releases share this executable
	}
	w.history = append(w.history, r)
	w.app = apptest.Start(t, newRelease(t, w.pool, r.number, r.accept, r.view()))
	w.amount += 7
	appendEvents(t.Context(), t, w.app, viewsCatalog, "1", viewsEvent{N: 7})
	livetest.Until(t, w.pool, fmt.Sprintf("the rows of %+v", r), "SELECT EXISTS (SELECT FROM daybook.projection_versions WHERE version = $1 AND role = 'active')", r.version)
	livetest.Until(t, w.pool, fmt.Sprintf("the rows of %+v", r), "SELECT EXISTS (SELECT FROM readmodels.sums WHERE value = $1)", r.factor*w.amount)
	livetest.Check(t, apptest.WaitIdle(t, w.app))
}

func appendEvents(ctx context.Context, t *testing.T, app *daybook.App, catalog *eventstore.Catalog, id string, events ...any) {
	t.Helper()
	write := eventstore.To(eventstore.NewStreamID("thing", id), eventstore.AnyVersion)
	for _, e := range events {
		data, err := catalog.Encode(e)
		livetest.Check(t, err)
		write.Events = append(write.Events, data)
	}
	_, err := app.Store().Append(ctx, write)
	livetest.Check(t, err)
}
