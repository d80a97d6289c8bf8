package browse

import (
	"slices"
	"strings"
	"testing"

	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

func wantGap(t *testing.T, o Overview, text string) {
	t.Helper()
	if !strings.Contains(strings.Join(o.Gaps, "\n"), text) {
		t.Errorf("the gaps %q lack %q", o.Gaps, text)
	}
}

// Each event of the stream has started an instance, which is the costliest case.
func TestOverviewOfALongStreamReadsBoundedRows(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pool := pgtest.New(t)
	store := livetest.Store(t, pool, pgstore.Config{})
	cfg := pool.Config()
	cfg.MaxConns = 1 // a connection can flush only its own statistics
	reading := livetest.Connect(t, cfg)
	r := Reader{DB: reading, Schema: "daybook"}
	rowsRead := func() int64 {
		livetest.Exec(t, reading, `SELECT pg_stat_force_next_flush()`)
		return livetest.QueryValue[int64](t, reading, `
SELECT sum(seq_tup_read + coalesce(idx_tup_fetch, 0))::bigint FROM pg_stat_user_tables WHERE relname ~ '^(events|sagas|saga_commands)'`)
	}
	var costs []int64
	for _, thousands := range []int{25, 75} {
		for range thousands {
			add(t, store, "order-812", "", 1000)
		}
		livetest.Exec(t, reading, `
INSERT INTO daybook.sagas (saga, key, run, version, kind, state, progress, content_type, data, started_by, began, ended_at)
SELECT 'revise', id::text, 1, 1, 'process', 'completed', '{}', 'application/json', '{}', id, position, recorded_at FROM daybook.events
    ON CONFLICT DO NOTHING`)
		livetest.Exec(t, reading, `ANALYZE daybook.events, daybook.sagas`)
		stream, err := r.Stream(t.Context(), "order-812")
		livetest.Check(t, err)
		before := rowsRead()
		last, err := r.OfKey(t.Context(), SearchQuery{Text: "812"})
		livetest.Check(t, err)
		early, err := r.OfStream(t.Context(), stream, 7)
		livetest.Check(t, err)
		costs = append(costs, rowsRead()-before)
		for version, o := range map[int64]Overview{7: early, stream.Version: last} {
			if !slices.ContainsFunc(o.Sagas, func(s Saga) bool { return s.Start.Version == version }) {
				t.Errorf("the instance of version %d is not among the %d that were found", version, len(o.Sagas))
			}
			wantGap(t, o, "order-812 is long")
			wantGap(t, o, "More than 100 sagas")
		}
	}
	t.Logf("rows read at 25,000 and 100,000 events: %d", costs)
	if costs[0] == 0 || costs[1] > costs[0]*3/2 {
		t.Errorf("four times the events raised the rows read from %d to %d", costs[0], costs[1])
	}
}

func TestAnOldRefusalIsFoundByItsKey(t *testing.T) {
	testscale.Long(t)
	r, store, pool := newStore(t)
	add(t, store, "order-812", "", 1)
	livetest.Exec(t, pool, `
INSERT INTO "Day-Book".outcomes (part, scope, key, call, request, kind, code, reason, streams)
SELECT 0, 'caller-' || n % 7, 'key-' || n, gen_random_uuid(), '', 1, 'closed', repeat('x', 1000),
       ARRAY[CASE WHEN n IN (1, 20000) THEN 'order-812' ELSE 'order-9' END]
  FROM generate_series(1, 20000) n`)
	for text, want := range map[string]string{"812": "key-20000", "key-1": "key-1"} {
		o, err := r.OfKey(t.Context(), SearchQuery{Text: text})
		livetest.Check(t, err)
		if len(o.Requests) != 1 || o.Requests[0].Key != want {
			t.Errorf("%s finds %d requests, want only %s", text, len(o.Requests), want)
		}
		wantGap(t, o, "Only the newest requests were searched")
	}
}
