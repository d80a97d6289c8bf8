package boundaries

import (
	"context"
	"slices"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// agedStore returns a store that appends to its 21st table partition. The first has an event of the room "old".
func agedStore(t *testing.T) (*pgxpool.Pool, *postgres.Store) {
	testscale.Long(t)
	t.Parallel()
	pool, s := newPostgres(t, pgtest.WithMigrate(postgres.MigrateConfig{RangeSize: 100}))
	livetest.Check(t, put(t, s, "", Blocked{[]string{"old"}}))
	livetest.Exec(t, pool, `SELECT setval('daybook.log_position', 2001)`)
	livetest.Check(t, s.EnsureRanges(t.Context()))
	return pool, s.Public()
}

func TestBoundaryLocksOldTablePartitionsOnlyForOldEvents(t *testing.T) {
	pool, s := agedStore(t)
	ctx, cancel := context.WithTimeout(t.Context(), livetest.Timeout)
	defer cancel()
	var seen []int
	bookTwice := func(room string) {
		for range 2 {
			_, err := book(ctx, s, room, "", func(saw int) error {
				seen = append(seen, saw)
				return nil
			})
			livetest.Check(t, err)
		}
	}
	bookTwice("old")
	livetest.Exec(t, begin(t, pool), `LOCK daybook.events_101`)
	bookTwice("new")
	if want := []int{1, 2, 0, 1}; !slices.Equal(seen, want) {
		t.Errorf("the decisions saw %v events, want %v", seen, want)
	}
}

// After a restore, a running process can draw positions below the table partition that it takes for the current one.
func TestAppendBelowTheBoundStoresTagsAndCloses(t *testing.T) {
	pool, s := agedStore(t)
	livetest.Exec(t, pool, `SELECT setval('daybook.log_position', 50)`)
	w := write(t, "first", Named{"ann"})
	w.Closes = true
	_, err := s.Append(t.Context(), w)
	livetest.Check(t, err)
	wantIs(t, put(t, s, "second", Named{"ann"}), eventstore.ErrTaken)
	wantIs(t, put(t, s, "first", Cleaned{"a"}), eventstore.ErrStreamClosed)
}
