package e2e_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/snapshot"
)

type embeddingStore struct{ daybook.Store }

func TestAppRefusesWrappersOfItsStores(t *testing.T) {
	t.Parallel()
	app := daybook.New(pgtest.New(t), daybook.Config{})
	t.Cleanup(app.Close)
	wrapper := embeddingStore{app.Store()}
	_, err := aggregate.Transact(t.Context(), wrapper, func(*aggregate.Work) error { return nil })
	apptest.WantError(t, err, "e2e_test.embeddingStore", "App.Store()", "Config.Observer")
	daybook.Aggregate(app, plainTill, aggregate.WithSnapshots(wrapper, snapshot.Every(1)))
	apptest.WantError(t, app.Migrate(t.Context()), "e2e_test.embeddingStore", "App.Snapshots")
}

func TestRepositoriesWorkOnBothStoresOfAnApp(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	pool := pgtest.New(t)
	app := apptest.New(t, pool, func(*daybook.App) {})
	opened, err := app.Open(ctx)
	livetest.Check(t, err)
	for events, store := range map[string]aggregate.Store{"app": app.Store(), "opened": opened} {
		for name, snapshots := range map[string]snapshot.Store{"app": app.Store(), "opened": opened.Snapshots()} {
			tills := aggregate.NewRepository(store, plainTill, aggregate.WithSnapshots(snapshots, snapshot.Every(1)))
			mustHandleTill(t, tills, events+"."+name, tillEmits(tillPaid{1}))
			livetest.Check(t, tills.Snapshots().Drain(ctx))
		}
	}
	if n := livetest.QueryValue[int](t, pool, "SELECT count(*) FROM daybook.stream_snapshots"); n != 4 {
		t.Errorf("got %d snapshots, want one for each of the 4 combinations", n)
	}
}

// speedupsOf returns the speed-ups that are logged as off in a line that has all of parts.
func speedupsOf(log *livetest.LogBuffer, parts ...string) (names []string) {
	for line := range strings.Lines(log.String()) {
		_, rest, found := strings.Cut(line, " speedup=")
		if found && !slices.ContainsFunc(parts, func(part string) bool { return !strings.Contains(line, part) }) {
			name, _, _ := strings.Cut(rest, " subject=")
			names = append(names, strings.Trim(name, `"`))
		}
	}
	return names
}

func TestRepositoriesReportTheSpeedupsThatTheyLack(t *testing.T) {
	t.Parallel()
	var log livetest.LogBuffer
	app := daybook.New(pgtest.New(t), daybook.Config{Logger: log.Logger(), MaxConns: apptest.FewConns})
	t.Cleanup(app.Close)
	define := func(category string) *aggregate.Type[till, tillEvent] {
		return aggregate.Define(category, till.evolve, tillEvents)
	}
	type pointing struct{ last *tillEvent }
	type zoned struct{ Times []*time.Time }

	daybook.Aggregate(app, define("uncached"), aggregate.WithCache(0))
	daybook.Aggregate(app, define("unqueued"), aggregate.WithoutLanes())
	daybook.Aggregate(app, define("unretried"), aggregate.WithRetry(aggregate.Retry{Retries: -1}))
	daybook.Aggregate(app, aggregate.Define("pointing", func(_ pointing, e tillEvent) pointing { return pointing{&e} }, tillEvents))
	zones := daybook.Aggregate(app, aggregate.Define("zoned", func(zoned, tillEvent) zoned {
		return zoned{[]*time.Time{new(time.Unix(0, 0).In(time.FixedZone("east", 3600)))}}
	}, tillEvents))
	livetest.Check(t, app.Migrate(t.Context()))
	store, err := app.Open(t.Context())
	livetest.Check(t, err)
	wantLines(t, "no cache", speedupsOf(&log, "uncached", "WithCache(0)"), "cache")
	wantLines(t, "no lanes", speedupsOf(&log, "unqueued", "WithoutLanes"), "shared commits")
	wantLines(t, "no retries", speedupsOf(&log, "unretried", "Retries"), "shared commits")
	wantLines(t, "a state that cannot be copied", speedupsOf(&log, "pointing", "last"), "cache", "shared commits")

	for range 3 {
		aggregate.NewRepository(store, define("opened"))
		_, err := zones.Handle(t.Context(), "a", func(zoned) ([]tillEvent, error) { return []tillEvent{tillPaid{1}}, nil })
		livetest.Check(t, err)
	}
	wantLines(t, "the store of Open", speedupsOf(&log, "opened", "daybook.Aggregate"), "cache")
	wantLines(t, "a value that cannot be copied", speedupsOf(&log, "zoned", "Times", "UTC"), "cache", "shared commits")
}
