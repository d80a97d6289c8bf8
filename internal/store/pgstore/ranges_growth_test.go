package pgstore_test

import (
	"slices"
	"testing"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

const rangeMillionsSQL = `SELECT (next_position - first_position) / 1000000 FROM daybook.ranges ORDER BY first_position`

func TestTablePartitionsGrowWithTheLog(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	store, pool := freshStore(t, pgstore.Config{})
	id := newStream("long")
	appended := 0
	for top := int64(0); top < 9_000_000_000; appended += 2 { // each append crosses the end of the last table partition
		top = queryValue[int64](t, pool, `SELECT setval('daybook.log_position', max(next_position) - 2) FROM daybook.ranges`)
		livetest.Check(t, store.EnsureRanges(t.Context()))
		mustAppend(t, store, eventstore.To(id, eventstore.AnyVersion, manyEvents(2)...))
		page, err := store.Log().ReadPage(t.Context(), eventstore.PositionAt(top), eventstore.Filter{}, 10)
		if err != nil || len(page.Events) != 2 {
			t.Fatalf("after %d: got %d events and %v, want 2", top, len(page.Events), err)
		}
	}
	want := append([]int64{10, 10, 10, 30, 60, 120, 240, 480, 960}, slices.Repeat([]int64{1000}, 9)...)
	if got := livetest.QueryColumn[int64](t, pool, rangeMillionsSQL); !slices.Equal(got, want) {
		t.Errorf("got table partitions of %v million positions, want %v", got, want)
	}
	if got := len(streamEvents(t, store, id)); got != appended {
		t.Errorf("the stream has %d events, want %d", got, appended)
	}
	if h := store.Health(t.Context()); !h.Ready {
		t.Errorf("a store that appends to its last table partition is not ready: %+v", h)
	}
	const vacuumedSQL = `
SELECT count(*) FROM pg_class WHERE relname LIKE 'outbox\_%'
   AND reloptions @> '{autovacuum_vacuum_scale_factor=0,autovacuum_vacuum_threshold=10000,vacuum_index_cleanup=on}'`
	if got := queryValue[int](t, pool, vacuumedSQL); got != len(want)-3 {
		t.Errorf("%d table partitions of the outbox limit their dead rows, want the %d grown ones", got, len(want)-3)
	}
}

func TestUpgradedStoreGrowsOnlyAtTheDefaultSize(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	for size, want := range map[int64][]int64{10_000_000: {10, 10, 10, 10, 10, 50}, 5_000_000: {5, 5, 5, 5, 5, 5}} {
		pool := pgtest.Empty(t)
		livetest.Check(t, pgstore.MigrateTo(t.Context(), pool, postgres.MigrateConfig{RangeSize: size}, 55))
		mustExec(t, pool, `SELECT daybook.ensure_ranges(5)`)
		livetest.Check(t, postgres.Migrate(t.Context(), pool, postgres.MigrateConfig{}))
		mustExec(t, pool, `SELECT daybook.ensure_ranges(6)`)
		if got := livetest.QueryColumn[int64](t, pool, rangeMillionsSQL); !slices.Equal(got, want) {
			t.Errorf("got table partitions of %v million positions, want %v", got, want)
		}
	}
}
