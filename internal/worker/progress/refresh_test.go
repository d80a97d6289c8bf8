package progress_test

import (
	"context"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/eventstore/privacy/erasure"
	"github.com/daybook-go/daybook/internal/base/inner"
	"github.com/daybook-go/daybook/internal/ops/erasing"
	"github.com/daybook-go/daybook/internal/ops/overview"
	"github.com/daybook-go/daybook/internal/projection/projector"
	"github.com/daybook-go/daybook/internal/projection/versions"
	"github.com/daybook-go/daybook/internal/saga/sagamanager"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/internal/worker/demand"
	"github.com/daybook-go/daybook/internal/worker/registry"
	"github.com/daybook-go/daybook/projection/admin"
	sagaadmin "github.com/daybook-go/daybook/saga/admin"
)

const everyone = "first outbox-relay second"

// restingStore has two views and a relay, whose workers are simulated by their rows. They rest before the only event until
// a demand arrives through pool. A worker named "hung" ignores it.
type restingStore struct {
	owner, pool *pgxpool.Pool
	heard       *livetest.Demands
	app         *daybook.App
}

func registerReaders(app *daybook.App) {
	apptest.RegisterOrders(app)
	app.Project(apptest.StatusView("first"), apptest.StatusView("second"))
	app.Publish("orders", apptest.NewRecorder())
}

func newRestingStore(t *testing.T) restingStore {
	s := restingStore{owner: pgtest.New(t, pgtest.WithShortCaches())}
	s.pool, s.heard = livetest.HearDemands(t, s.owner, func(d demand.Demand) {
		livetest.Exec(t, s.owner, `UPDATE daybook.segments SET floor = coalesce(nullif($2::bigint, 0), daybook.log_end(0))
			WHERE $1 IN ('', consumer) AND owner = 'resting'`, d.Consumer, d.Position)
	})
	s.app = apptest.New(t, s.pool, registerReaders)
	livetest.Check(t, s.app.Migrate(t.Context()))
	s.addConsumer(t, "outbox-relay", 2, "relay")
	apptest.PlaceOrder(t, s.app, "1")
	s.rest(t)
	return s
}

func (s restingStore) addConsumer(t *testing.T, name string, version int, kind string) {
	livetest.Exec(t, s.owner, `
WITH added AS (INSERT INTO daybook.consumers (consumer, version, kind) VALUES ($1, $2, $3) ON CONFLICT DO NOTHING RETURNING consumer, version)
INSERT INTO daybook.segments (consumer, version, segment, first_partition, last_partition)
SELECT added.*, 0, 0, partitions - 1 FROM added, daybook.store`, name, version, kind)
}

func (s restingStore) rest(t *testing.T) {
	livetest.Exec(t, s.owner, `UPDATE daybook.consumers SET state = 'running';
UPDATE daybook.segments SET floor = 0, owner = 'resting', expires_at = now() + interval '1 hour', committed_at = now() + interval '1 hour'`)
	s.heard.Take()
}

func (s restingStore) wantAsked(t *testing.T, want string) {
	t.Helper()
	if got := s.heard.Take(); got != want {
		t.Errorf("asked %q, want %q", got, want)
	}
}

func TestReadingsShowNoRestAsLag(t *testing.T) {
	t.Parallel()
	s, ctx := newRestingStore(t), t.Context()
	store := livetest.Store(t, s.pool, pgstore.Config{})
	projections, erasures := admin.New(s.pool, ""), erasing.New(s.pool, "")
	livetest.Check(t, erasures.Start(ctx, erasure.Request{Stream: "order-1", Actor: "ann", Reason: "test"}))
	behind := func(all []admin.Status, err error) (bool, error) {
		return slices.ContainsFunc(all, func(s admin.Status) bool { return s.Applied < s.Head }), err
	}
	for _, c := range []struct {
		name, asks string
		lags       func(context.Context) (bool, error)
	}{
		{"overview", everyone, func(ctx context.Context) (bool, error) {
			r, err := overview.Read(ctx, s.pool, "")
			return r.Outbox.Count > 0 || slices.ContainsFunc(r.Consumers, func(c overview.Consumer) bool { return c.Lag.Count > 0 }), err
		}},
		{"Store.Status", everyone, func(ctx context.Context) (bool, error) {
			status, err := store.Status(ctx)
			return slices.ContainsFunc(status.Consumers, func(c postgres.ConsumerStatus) bool { return c.Positions > 0 }), err
		}},
		{"Store.Health", "outbox-relay", func(ctx context.Context) (bool, error) { return store.Health(ctx).Parts[0].Reason != "", nil }},
		{"List", "first second", func(ctx context.Context) (bool, error) { return behind(projections.List(ctx)) }},
		{"Show", "second", func(ctx context.Context) (bool, error) { return behind(projections.Show(ctx, "second")) }},
		{"Pause", "second", func(ctx context.Context) (bool, error) {
			if err := projections.Pause(ctx, "second", 0); err != nil {
				return false, err
			}
			return behind(projections.Show(ctx, "second"))
		}},
		{"deletion", everyone, func(ctx context.Context) (bool, error) {
			status, _, err := inner.Of(erasures).OldestDeletion(ctx)
			return strings.Contains(strings.Join(status.Pending, ""), "has yet to process"), err
		}},
		{"Outbox.Clean", everyone, func(ctx context.Context) (bool, error) {
			report, err := store.Outbox().Clean(ctx, 1)
			return report.Cleaned.IsZero(), err
		}},
	} {
		t.Run(c.name, func(t *testing.T) {
			s.rest(t)
			livetest.Exec(t, s.owner, "UPDATE daybook.segments SET committed_at = now() - interval '1 minute'")
			if lags, err := c.lags(ctx); !lags || err != nil {
				t.Errorf("after a minute without progress: got lag %t and the error %v, want lag", lags, err)
			}
			s.wantAsked(t, "")
			s.rest(t)
			if lags, err := c.lags(ctx); lags || err != nil {
				t.Errorf("got lag %t and the error %v, want neither", lags, err)
			}
			s.wantAsked(t, c.asks)
		})
	}
	s.rest(t)
	if problem := new(overview.StatusCache).Problem(ctx, s.pool, "daybook", new(pgsql.Latency)); problem != nil {
		t.Errorf("got the problem %+v, want none", problem)
	}
	s.wantAsked(t, everyone)
}

func TestRealLagShowsJustAfterTheAppend(t *testing.T) {
	t.Parallel()
	s := newRestingStore(t)
	for change, asks := range map[string]string{
		"segments SET owner = 'hung'":                             everyone,
		"segments SET committed_at = now() - interval '1 minute'": "outbox-relay second",
		"segments SET owner = '', expires_at = '-infinity'":       "outbox-relay second",
		"consumers SET state = 'paused'":                          "outbox-relay second",
		"consumers SET state = 'stopped'":                         "outbox-relay second",
	} {
		s.rest(t)
		livetest.Exec(t, s.owner, "UPDATE daybook."+change+" WHERE consumer = 'first'")
		r, err := overview.Read(t.Context(), s.pool, "")
		livetest.Check(t, err)
		if c := r.Consumers[0]; c.Name != "first" || c.Lag.Count != 1 {
			t.Errorf("after %s: %s has the lag %+v, want one event", change, c.Name, c.Lag)
		}
		s.wantAsked(t, asks)
	}
}

func TestWaitsAskForProgress(t *testing.T) {
	t.Parallel()
	s, ctx := newRestingStore(t), t.Context()
	s.addConsumer(t, "commands", 1, "dispatcher")
	s.addConsumer(t, "of-another-program", 1, "projection")
	s.rest(t)
	// Only the wait itself asks workers that have not committed recently.
	livetest.Exec(t, s.owner, "UPDATE daybook.segments SET committed_at = now() - interval '2 seconds'")
	for _, want := range []string{"commands " + everyone, ""} {
		livetest.Check(t, apptest.WaitIdle(t, s.app))
		s.wantAsked(t, want)
	}

	s.rest(t)
	livetest.Check(t, admin.New(s.pool, "").StartVerify(ctx, "second"))
	s.wantAsked(t, "second")

	livetest.Check(t, sagamanager.Install(ctx, s.owner, apptest.Checkout))
	s.rest(t)
	livetest.Check(t, sagaadmin.Operator{DB: s.pool, Actor: "ann", Reason: "test"}.Retire(ctx, "checkout"))
	s.wantAsked(t, "saga-checkout "+registry.SagaReplies("checkout"))

	next := apptest.StatusView("first")
	next.Version++
	livetest.Check(t, projector.Install(ctx, s.owner, next))
	for checkpoint, want := range []string{"", "first"} { // only a build that can be switched to needs the active one
		s.rest(t)
		livetest.Exec(t, s.owner, "UPDATE daybook.segments SET floor = $1 WHERE consumer = 'first' AND version = 2", checkpoint)
		livetest.Exec(t, s.owner, "UPDATE daybook.consumers SET state = 'paused' WHERE consumer = 'first' AND version = 2 AND $1", want == "")
		builds, err := versions.List(ctx, s.owner, "daybook", "first")
		livetest.Check(t, err)
		_, err = new(versions.Switcher).Step(ctx, s.pool, builds)
		livetest.Check(t, err)
		s.wantAsked(t, want)
	}
}

// An adoption waits as a move does: for the views by name, and for any reader of its messages.
func TestAdoptionAsksForProgress(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	s := newRestingStore(t)
	target := apptest.Start(t, apptest.NewWithTenants(t, pgtest.New(t, pgtest.WithShortCaches()), registerReaders))
	livetest.Check(t, target.Tenants().Adopt(t.Context(), "acme", s.app))
	s.wantAsked(t, "* first second")
}
