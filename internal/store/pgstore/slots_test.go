package pgstore_test

import (
	"testing"

	"github.com/daybook-go/daybook/internal/store/pgstore"
)

// Daybook uses no replication slots, but reports other slots that retain much WAL.
func TestLaggingReplicationSlotIsReported(t *testing.T) {
	t.Parallel()
	store, pool := freshStore(t, pgstore.Config{})
	name := "daybook_test_" + newStream("slot").ID[:8]
	mustExec(t, pool, `SELECT pg_create_physical_replication_slot($1, true)`, name)
	t.Cleanup(func() { mustExec(t, pool, `SELECT pg_drop_replication_slot($1)`, name) })
	mustExec(t, pool, `CREATE TABLE public.filling AS SELECT repeat('x', 1000) FROM generate_series(1, 1000)`)
	var active bool
	var kept int64
	for _, row := range []struct {
		least int64
		seen  bool
	}{{500_000, true}, {1 << 40, false}} {
		rows, err := pool.Query(t.Context(), pgstore.SlotsSQL, row.least)
		if err != nil {
			t.Fatal(err)
		}
		seen := false
		for rows.Next() {
			var got string
			if err := rows.Scan(&got, &active, &kept); err != nil {
				t.Fatal(err)
			}
			seen = seen || got == name && !active && kept >= row.least
		}
		if rows.Err() != nil || seen != row.seen {
			t.Errorf("threshold of %d bytes: unexpected result, slot listed %v, error %v", row.least, seen, rows.Err())
		}
	}
	if st, err := store.Status(t.Context()); err != nil || len(st.Slots) > 0 {
		t.Errorf("got slots %v, %v, want none", st.Slots, err)
	}
}
