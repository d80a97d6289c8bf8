package tenants

import (
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/projection/window"
)

// With other segments, a window's replay would find other events late, and could fire a window twice or never.
func TestMoveKeepsTheSegmentsOfWindows(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	register := func(app *daybook.App) {
		registerMeters(app)
		app.Project(window.New(window.Config[int]{
			Name: "usage", Version: 1, Events: meterEvents, Windows: window.Tumbling(time.Hour), Segments: 11,
			Folds: []window.Fold[int]{window.On(
				func(e projection.Event[meterRead]) (string, time.Time) { return e.Stream.ID, e.Payload.At },
				func(n int, _ projection.Event[meterRead]) (int, error) { return n + 1, nil })},
		}))
	}
	pools := shardsPools{"s1": newDatabase(t), "s2": newDatabase(t), "s3": newDatabase(t)}
	livetest.Exec(t, pools["s3"], `UPDATE daybook.store SET partitions = 16`)
	s, acme := moveStart(t, pools, moveConfig(t), register)
	apptest.WantError(t, s.Move(acme, "acme", "s3"), "window usage has several Segments")
	livetest.Check(t, s.Move(acme, "acme", "s2"))

	old := daybook.New(newDatabase(t), moveConfig(t))
	t.Cleanup(old.Close)
	register(old)
	apptest.WantError(t, s.Apps()["s1"].Tenants().Adopt(acme, "old", apptest.Start(t, old)), "window usage has several Segments")
	viewsSend(t, t.Context(), old, "m", meterRead{meterStart, 1})

	apptest.WantError(t, s.Apps()["s1"].Tenants().Adopt(acme, "acme", old), `placed on shard "s2"`)
}

func TestAdoptionAndMoveKeepLateEventsLate(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	register := func(app *daybook.App) {
		registerMeters(app)
		app.Project(window.New(window.Config[int]{
			Name: "usage", Version: 1, Events: meterEvents, Windows: window.Tumbling(time.Hour),
			Folds: []window.Fold[int]{window.On(
				func(e projection.Event[meterRead]) (string, time.Time) { return "", e.Payload.At },
				func(n int, e projection.Event[meterRead]) (int, error) { return n + e.Payload.N, nil })},
		}))
	}
	wantRows := func(pool *pgxpool.Pool) {
		t.Helper()
		livetest.Until(t, pool, "the late event", "SELECT count(*) = 1 FROM readmodels.usage_late")
		if got := livetest.QueryValue[int](t, pool, "SELECT value::int FROM readmodels.usage WHERE window_start = $1", meterStart); got != 11 {
			t.Errorf("the closed window has %d, want 11: the first reading and the imported one", got)
		}
	}

	source := newDatabase(t)
	old := daybook.New(source, moveConfig(t))
	t.Cleanup(old.Close)
	register(old)
	apptest.Start(t, old)
	for _, at := range []time.Time{meterStart, meterStart.Add(2 * time.Hour), meterStart.Add(2 * time.Hour)} {
		viewsSend(t, t.Context(), old, "m", meterRead{at, 1})
	}
	data, err := meterEvents.Encode(meterRead{meterStart, 10})
	livetest.Check(t, err)
	data.ID = uuid.New()
	store, err := old.Open(t.Context())
	livetest.Check(t, err)
	_, err = store.Import(t.Context(), func(yield func(eventstore.RecordedEvent, error) bool) {
		yield(eventstore.RecordedEvent{EventData: data, Stream: meterType.Stream("imported"), Version: 1, RecordedAt: time.Now()}, nil)
	}, postgres.ImportConfig{})
	livetest.Check(t, err)
	viewsSend(t, t.Context(), old, "m", meterRead{meterStart, 256})
	wantRows(source)

	pools := shardsPools{"s1": newDatabase(t), "s2": newDatabase(t)}
	s, _ := moveStart(t, pools, moveConfig(t), register)
	livetest.Check(t, s.Apps()["s1"].Tenants().Adopt(t.Context(), "old", old))
	wantRows(pools["s1"])
	livetest.Check(t, s.Move(t.Context(), "old", "s2"))
	wantRows(pools["s2"])
}
