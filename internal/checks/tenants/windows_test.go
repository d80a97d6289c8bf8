package tenants

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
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
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/ops/letteradmin"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/outbox/deadletter"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/projection/admin"
	"github.com/daybook-go/daybook/projection/window"
)

// meterRead is both a command and its event.
type meterRead struct {
	At time.Time
	N  int
}

var (
	meterStart  = time.Date(2020, 1, 1, 0, 0, 0, 0, time.UTC)
	meterEvents = eventstore.NewCatalog(eventstore.TypeOf[meterRead]("meter.read"))
	meterType   = aggregate.Define("meter", func(n int, e meterRead) int { return n + e.N }, meterEvents)
)

func registerMeters(app *daybook.App) {
	daybook.Command(app, "meter.read", daybook.Aggregate(app, meterType), func(c meterRead, _ int) ([]meterRead, error) { return []meterRead{c}, nil })
}

func meterTotals(version int) projection.View[string, int] {
	return projection.View[string, int]{Name: "totals", Version: version, CompatibleWith: version - 1, Events: meterEvents, Folds: []projection.Fold[string, int]{
		projection.On(projection.ByStream, func(n int, e projection.Event[meterRead]) int { return n + e.Payload.N }),
	}}
}

const effectsSQL = "CREATE TABLE effects (tenant text, note text); GRANT INSERT ON effects TO PUBLIC"

func storeEffect(ctx context.Context, tx pgx.Tx, note string) error {
	_, err := tx.Exec(ctx, "INSERT INTO public.effects VALUES ($1, $2)", tenancy.From(ctx), note)
	return err
}

// meterUsage sums the readings of ten minutes, and stores each firing in effects. A negative reading fails until fixed.
func meterUsage(version int, fixed *atomic.Bool) *window.View[int] {
	return window.New(window.Config[int]{
		Name: "usage", Version: version, CompatibleWith: version - 1, Events: meterEvents, Windows: window.Tumbling(10 * time.Minute), Late: window.Freeze, MaxJump: 1000 * time.Hour,
		Folds: []window.Fold[int]{window.On(
			func(e projection.Event[meterRead]) (string, time.Time) { return e.Stream.ID, e.Payload.At },
			func(n int, e projection.Event[meterRead]) (int, error) {
				if e.Payload.N < 0 && !fixed.Load() {
					return 0, errors.New("negative reading")
				}
				return n + e.Payload.N, nil
			})},
		OnFire: func(ctx context.Context, tx pgx.Tx, r window.Row[int]) error {
			return storeEffect(ctx, tx, fmt.Sprintf("%s@%v=%d", r.Key, r.Start.Sub(meterStart).Minutes(), r.Value))
		},
	})
}

func rebuildProjection(t *testing.T, pool *pgxpool.Pool, name string) {
	t.Helper()
	projections := admin.New(pool, "")
	livetest.Check(t, projections.Rebuild(t.Context(), name))
	livetest.Until(t, pool, name+" is rebuilt", "SELECT count(*) = 0 FROM daybook.projection_versions WHERE consumer = $1 AND version < 0", name)
}

func TestWindowsSeparateTenants(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	var fixed atomic.Bool
	pool, usage := newDatabase(t), meterUsage(1, &fixed)
	livetest.Exec(t, pool, effectsSQL)
	app := daybook.New(pool, daybook.Config{Tenants: true, Projections: projection.Config{Attempts: 1}, Logger: slog.New(slog.NewTextHandler(t.Output(), nil))})
	t.Cleanup(app.Close)
	registerMeters(app)
	app.Project(usage)
	apptest.Start(t, app)
	acme, globex := apptest.AddTenant(t, app, "acme"), apptest.AddTenant(t, app, "globex")
	var token eventstore.Token
	wait := func(ctx context.Context) error {
		_, _, err := usage.Find(ctx, pool, projection.Query{}, projection.AtLeast(token), projection.Within(livetest.Timeout))
		return err
	}
	read := func(ctx context.Context, meter string, minute time.Duration, n int) error {
		token = viewsSend(t, ctx, app, meter, meterRead{meterStart.Add(minute * time.Minute), n})
		return wait(ctx)
	}
	wantFired := func(tenant string, want ...string) {
		t.Helper()
		if got := livetest.QueryColumn[string](t, pool, `SELECT note FROM effects WHERE tenant = $1 ORDER BY note COLLATE "C"`, tenant); !slices.Equal(got, want) {
			t.Errorf("%s has fired %q, want %q", tenant, got, want)
		}
	}

	// acme is far ahead. Neither its watermark nor a rebuild closes the equal window of globex.
	livetest.Check(t, errors.Join(read(acme, "m", 0, 1), read(acme, "m", 1, 2), read(acme, "m", 5000, 4), read(globex, "m", 0, 10), read(globex, "m", 1, 20)))
	rebuildProjection(t, pool, "usage")
	livetest.Check(t, read(globex, "m", 10, 40))
	wantFired("acme", "m@0=3")
	wantFired("globex", "m@0=30")

	// A poison event holds back all streams of its tenant, also across a rebuild, and none of the other tenant.
	wantIs(t, read(acme, "m", 5001, -1), projection.ErrParked)
	livetest.Check(t, read(globex, "m", 20, 80))
	rebuildProjection(t, pool, "usage")
	for _, meter := range []string{"x", "y", "z"} {
		wantIs(t, read(acme, meter, 5010, 8), projection.ErrParked)
	}
	wantFired("acme", "m@0=3")
	wantFired("globex", "m@0=30", "m@10=40")

	livetest.Until(t, pool, "the event is parked", "SELECT count(*) = 1 FROM daybook.parked WHERE state = 'parked'")
	fixed.Store(true)
	letters, err := letteradmin.New(pool, deadletter.Config{})
	livetest.Check(t, err)
	_, err = letters.Redrive(t.Context(), deadletter.Matching(deadletter.Filter{Consumer: "usage", Tenant: "acme"}), deadletter.Options{Actor: "test"})
	livetest.Check(t, err)
	livetest.Eventually(t, "the tenant catches up", func() bool { return wait(acme) == nil })
	token, err = usage.Flush(acme, app.Store())
	livetest.Check(t, errors.Join(err, wait(acme)))
	wantFired("acme", "m@0=3", "m@5000=3", "x@5010=8", "y@5010=8", "z@5010=8")
	wantFired("globex", "m@0=30", "m@10=40")
	wantIs(t, wait(t.Context()), eventstore.ErrNoTenant)
}

// A worker of the previous release stores the clock as if all open windows had live events. Here commands make such a clock.
func TestMoveFiresNoWindowWhateverTheClockSays(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pool := newDatabase(t)
	livetest.Exec(t, pool, effectsSQL)
	app := apptest.Start(t, apptest.NewWithTenants(t, pool, func(app *daybook.App) {
		registerMeters(app)
		app.Project(meterUsage(1, new(atomic.Bool)))
	}))
	acme := apptest.AddTenant(t, app, "acme")
	_, err := app.Send(acme, "1", meterRead{At: meterStart, N: 1})
	livetest.Check(t, errors.Join(err, apptest.WaitIdle(t, app)))

	livetest.Exec(t, pool, "UPDATE daybook.tenants SET state = 'arriving'")
	data, err := meterEvents.Encode(meterRead{At: meterStart.Add(time.Hour), N: 1})
	livetest.Check(t, err)
	later := eventstore.RecordedEvent{EventData: data, Stream: meterType.Stream("1"), Version: 2, RecordedAt: time.Now()}
	later.ID = uuid.New()
	tenancy.Adopt("acme", &later)
	later.Flags |= eventstore.FlagMoved
	store, err := app.Open(t.Context())
	livetest.Check(t, err)
	_, err = store.Import(t.Context(), func(yield func(eventstore.RecordedEvent, error) bool) { yield(later, nil) }, postgres.ImportConfig{})
	livetest.Check(t, err)

	livetest.Until(t, pool, "the first window is closed", "SELECT EXISTS (SELECT FROM usage_v1.usage WHERE window_status <> 'open')")
	if fired := livetest.QueryColumn[string](t, pool, "SELECT note FROM effects"); len(fired) > 0 {
		t.Errorf("the move fired %q", fired)
	}
}
