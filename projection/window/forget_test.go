package window_test

import (
	"context"
	"path/filepath"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/privacy"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/projection/window"
)

type login struct {
	Person string `privacy:"subject"`
	Email  string `privacy:"personal"`
	Second int64
}

var loginEvents = eventstore.NewCatalog(eventstore.TypeOf[login]("login"))

func loginsPerAddress(version int) *window.View[int] {
	return window.New(window.Config[int]{
		Name: "logins", Version: version, CompatibleWith: version - 1, Late: window.Freeze, Events: loginEvents, Windows: window.Tumbling(10 * time.Second),
		Folds: []window.Fold[int]{window.On(
			func(e projection.Event[login]) (string, time.Time) {
				return e.Payload.Email, time.Unix(e.Payload.Second, 0)
			},
			func(n int, _ projection.Event[login]) (int, error) { return n + 1, nil })},
	})
}

func TestForgetCleansEveryVersionWithoutDDLRights(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newFixture(t)
	worker, keyset := livetest.RuntimeRole(t, w.pool, "daybook"), filepath.Join(t.TempDir(), "keyset")
	livetest.Check(t, privacy.AddLocalKey(keyset))
	deploy := func(version int, work func(context.Context, *daybook.App) error) {
		t.Helper()
		newApp := func(pool *pgxpool.Pool) *daybook.App {
			app := daybook.New(pool, daybook.Config{Lease: time.Second, Privacy: privacy.Config{KMS: privacy.LocalKeyset(keyset)}})
			app.Project(loginsPerAddress(version))
			return app
		}
		migration, app := newApp(w.pool), newApp(worker)
		livetest.Check(t, migration.Migrate(w.ctx))
		migration.Close()
		livetest.Check(t, app.Run(w.ctx, func(ctx context.Context) error {
			if err := work(ctx, app); err != nil {
				return err
			}
			return app.WaitIdle(ctx)
		}))
	}
	keys := func(schema string) string {
		return livetest.QueryValue[string](t, w.pool, `SELECT coalesce(string_agg(key, ' ' ORDER BY key), '')
			FROM (SELECT key FROM `+schema+`.logins UNION ALL SELECT 'late:' || key FROM `+schema+`.logins_late) k`)
	}
	deploy(1, func(ctx context.Context, app *daybook.App) error {
		for _, e := range []login{{"ann", "ann@", 1}, {"bob", "bob@", 21}, {"ann", "ann@", 2}} {
			data, err := loginEvents.Encode(e)
			if err == nil {
				_, err = app.Store().Append(ctx, eventstore.To(eventstore.NewStreamID("user", e.Person), eventstore.AnyVersion, data))
			}
			if err != nil {
				return err
			}
		}
		return nil
	})
	expect(t, "before Forget", keys("readmodels"), "ann@ bob@ late:ann@")

	erased := privacy.ErasedFor("ann") + " bob@ late:" + privacy.ErasedFor("ann")
	deploy(2, func(ctx context.Context, app *daybook.App) error {
		if err := app.WaitIdle(ctx); err != nil {
			return err
		}
		_, err := app.Forget(ctx, "ann", "test", "test")
		return err
	})
	expect(t, "active version", keys("readmodels"), erased)
	expect(t, "retired version", keys("logins_v1"), "")

	deploy(1, func(context.Context, *daybook.App) error {
		livetest.Until(t, w.pool, "the rollback", "SELECT role = 'active' FROM daybook.projection_versions WHERE version = 1")
		return nil
	})
	expect(t, "after a rollback", keys("readmodels"), erased)
}
