package browse

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// newStore has small table partitions and a schema name that needs quotes.
func newStore(t *testing.T) (Reader, *pgstore.Store, *pgxpool.Pool) {
	t.Parallel()
	const schema = "Day-Book"
	pool := pgtest.New(t, pgtest.WithMigrate(postgres.MigrateConfig{Schema: schema, RangeSize: 100}))
	return Reader{DB: pool, Schema: schema}, livetest.Store(t, pool, pgstore.Config{Schema: schema}), pool
}

func add(t *testing.T, store eventstore.Appender, stream, correlation string, n int) {
	t.Helper()
	id, err := eventstore.ParseStreamID(stream)
	livetest.Check(t, err)
	event := eventstore.EventData{Type: "noted", Data: []byte("{}"), Metadata: eventstore.Metadata{CorrelationID: correlation}}
	_, err = store.Append(t.Context(), eventstore.To(id, eventstore.AnyVersion, slices.Repeat([]eventstore.EventData{event}, n)...))
	livetest.Check(t, err)
}

func names(streams []Stream) (ids []string) {
	for _, s := range streams {
		ids = append(ids, s.ID)
	}
	return ids
}

func TestStreamsAreFilteredPagedAndFound(t *testing.T) {
	testscale.Long(t)
	r, store, _ := newStore(t)
	for _, id := range []string{"order-812", "order-8120", "order-8%", `order-\`, "order!-1", "order.line-812", "pay-" + someID} {
		add(t, store, id, "", 1)
	}
	for filter, want := range map[StreamFilter]string{
		{"order", "", ""}: `[order-8% order-812 order-8120 order-\]`, {"order", "8%", ""}: "[order-8%]", {"", `order-\`, ""}: `[order-\]`, {"", "order_", ""}: "[]",
		{"order", "order-8", ""}: "[order-8% order-812 order-8120]",
	} {
		var all []Stream
		for after, more := "", true; more; {
			page, next, err := r.Streams(t.Context(), filter, after, 2)
			livetest.Check(t, err)
			all, after, more = append(all, page...), next, next != ""
		}
		wantText(t, names(all), want)
	}
	for want, texts := range map[string][]string{
		"[order-812 order.line-812]": {"812", " 812\n", "#812", "order 812", "Order\u00a0#812", "order-812", "ORDER-812", "checkout/812", `"order-812"`},
		"[pay-" + someID + "]":       {someID, strings.ToUpper(someID)},
		"[]":                         {"81", "%", "request-812", "#"},
	} {
		for _, text := range texts {
			m, err := r.Search(t.Context(), SearchQuery{Text: text})
			livetest.Check(t, err)
			wantText(t, fmt.Sprint(text, names(m.Streams)), text+want)
		}
	}
	for text, want := range map[string]string{
		someID[:8]: "[pay-" + someID + "]", "81": "[order-812 order-8120 order.line-812]", "order-81": "[order-812 order-8120 order.line-812]",
		"order.l": "[order.line-812]", "812": "[]", "%": "[]", "#": "[]",
	} {
		m, err := r.Search(t.Context(), SearchQuery{Text: text})
		wantText(t, fmt.Sprint(text, names(m.Prefixed), err), text+want+" <nil>")
	}
}

func TestTailWaitsForALateCommit(t *testing.T) {
	r, store, pool := newStore(t)
	add(t, store, "a-first", "", 3)
	tx, err := pool.Begin(t.Context())
	livetest.Check(t, err)
	defer func() { _ = tx.Rollback(t.Context()) }()
	add(t, livetest.InTx(store, tx), "a-late", "", 1)
	add(t, store, "b-other", "", 1)
	add(t, store, "a-last", "", 1)
	done := errors.New("done")
	for _, follow := range []bool{false, true} {
		var seen []string
		_, err := r.Tail(t.Context(), store, TailQuery{Last: 1, Categories: []string{"a"}, Follow: follow}, func(e Event) error {
			if seen = append(seen, e.Stream); e.Stream == "a-last" {
				return done
			} else if follow && len(seen) == 1 {
				return tx.Commit(t.Context())
			}
			return nil
		})
		wantText(t, fmt.Sprint(seen, err), map[bool]string{false: "[a-first] <nil>", true: "[a-first a-late a-last] done"}[follow])
	}
}

func TestTraceStatesItsRange(t *testing.T) {
	r, store, pool := newStore(t)
	want := func(q TraceQuery, want string) {
		t.Helper()
		q.ID = "c"
		trace, err := r.Trace(t.Context(), q)
		livetest.Check(t, err)
		var found []eventstore.Position
		for _, n := range trace.Nodes {
			found = append(found, n.Event.Position)
		}
		wantText(t, fmt.Sprint(found, trace.Complete, trace.Earlier, trace.Later), want)
		if strings.Contains(trace.Warning(), "--index-correlations") != (!trace.Complete && !trace.Indexed) {
			t.Errorf("%+v: warning %q", q, trace.Warning())
		}
	}
	want(TraceQuery{Scan: 50, Limit: 9}, "[] true 0 0")
	for range 3 {
		add(t, store, "a-1", "c", 1)
		add(t, store, "a-2", "other", 49)
	}
	want(TraceQuery{Scan: math.MaxInt64, Limit: 9}, "[1 51 101] true 0 0")
	want(TraceQuery{Scan: 50, Limit: 9}, "[101] false 51 0")
	want(TraceQuery{Scan: 50, Limit: 9, From: 51}, "[51] false 1 101")
	want(TraceQuery{Scan: 50, Limit: 9, Near: 1}, "[1] false 0 51")
	livetest.Check(t, postgres.IndexCorrelations(t.Context(), pool, r.Schema))
	livetest.Exec(t, pool, `SELECT "Day-Book".ensure_ranges(6)`)
	want(TraceQuery{Scan: 50, Limit: 9, Near: 101}, "[1 51 101] true 0 0")
	want(TraceQuery{Scan: 50, Limit: 2}, "[1 51] false 0 52")
	want(TraceQuery{Scan: 50, Limit: 2, From: 52}, "[101] false 1 0")
}

func TestListsWarnOfMissingHistory(t *testing.T) {
	r, store, pool := newStore(t)
	add(t, store, "a-1", "c", 250)
	livetest.Exec(t, pool, `ALTER TABLE "Day-Book".events DETACH PARTITION "Day-Book".events_101`)
	for limit, want := range map[int]bool{50: false, 51: true} {
		page, err := r.NewestEvents(t.Context(), EventQuery{Limit: limit})
		if err != nil || len(page.Events) != limit || strings.Contains(page.Warning(), "events_101") != want {
			t.Errorf("the newest %d events: got %d with warning %q and error %v", limit, len(page.Events), page.Warning(), err)
		}
	}
	trace, err := r.Trace(t.Context(), TraceQuery{ID: "c", Scan: 1000, Limit: 1000})
	if err != nil || trace.Complete || len(trace.Nodes) != 150 || !strings.Contains(trace.Warning(), "events_101") {
		t.Errorf("the trace has %d nodes, Complete %t, warning %q and error %v", len(trace.Nodes), trace.Complete, trace.Warning(), err)
	}
}

func TestLimitedTraceIncludesNearEvent(t *testing.T) {
	testscale.Long(t)
	r, store, pool := newStore(t)
	add(t, store, "a-1", "c", 90)
	for range 2 {
		for near, want := range map[int64]string{2: "1 4 0 5", 4: "1 4 0 5", 5: "3 6 1 7", 60: "58 61 1 62", 90: "88 90 1 0", 500: "1 4 0 5"} {
			trace, err := r.Trace(t.Context(), TraceQuery{ID: "c", Near: near, Scan: 100, Limit: 4})
			livetest.Check(t, err)
			wantText(t, fmt.Sprint(trace.Nodes[0].Event.Version, trace.Nodes[len(trace.Nodes)-1].Event.Version, trace.Earlier, trace.Later), want)
			if strings.Contains(trace.Warning(), "--index-correlations") {
				t.Errorf("near %d: the index would not help: %s", near, trace.Warning())
			}
		}
		trace, err := r.Trace(t.Context(), TraceQuery{ID: "c", Near: 20, Scan: 40, Limit: 4})
		wantText(t, fmt.Sprint(trace.Warning(), err), "This trace reached the limit of one page: it covers positions 18 to 21 of 90.<nil>")
		livetest.Check(t, postgres.IndexCorrelations(t.Context(), pool, r.Schema))
	}
}

func TestLimitedTraceIncludesNearEventAfterLargeEvents(t *testing.T) {
	r, store, _ := newStore(t)
	large := eventstore.EventData{Type: "noted", Data: make([]byte, 900<<10), Metadata: eventstore.Metadata{CorrelationID: "c"}}
	for range 7 {
		_, err := store.Append(t.Context(), eventstore.To(eventstore.NewStreamID("a", "1"), eventstore.AnyVersion, large))
		livetest.Check(t, err)
	}
	r.HidePayloads = true
	trace, err := r.Trace(t.Context(), TraceQuery{ID: "c", Near: 7, Scan: 100, Limit: 25})
	wantText(t, fmt.Sprint(len(trace.Nodes), trace.From, trace.Through, trace.Earlier, err), "1 7 7 1 <nil>")
}

func TestTreeKeepsCyclesAndDuplicateIDs(t *testing.T) {
	nodes := &tree{byID: map[string]*Node{}}
	for _, edge := range []string{"ab", "ba", "cc", "d?", "ed", "ed"} {
		nodes.add(&Node{ID: edge[:1], CausationID: edge[1:]})
	}
	var got []string
	for _, n := range nodes.depthFirst() {
		got = append(got, fmt.Sprint(n.ID, n.Depth))
	}
	wantText(t, got, "[d0 e1 e1 a0 b1 c0]")
}

type plan struct {
	Rows     float64 `json:"Actual Rows"`
	Filtered float64 `json:"Rows Removed by Filter"`
	Loops    float64 `json:"Actual Loops"`
	Plans    []plan
}

func (p plan) mostRows() float64 {
	most := (p.Rows + p.Filtered) * p.Loops
	for _, child := range p.Plans {
		most = max(most, child.mostRows())
	}
	return most
}

// explained fails the test if a query visits many rows.
type explained struct {
	*pgxpool.Pool
	t *testing.T
}

func (e explained) Query(ctx context.Context, sql string, args ...any) (pgx.Rows, error) {
	if n := livetest.QueryValue[[]struct{ Plan plan }](e.t, e.Pool, "EXPLAIN (ANALYZE, FORMAT JSON) "+sql, args...)[0].Plan.mostRows(); n > 1000 {
		e.t.Errorf("%v rows visited by %s", n, sql)
	}
	return e.Pool.Query(ctx, sql, args...)
}

func TestReadsVisitFewRows(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pool, ctx := pgtest.New(t), t.Context()
	livetest.Exec(t, pool, `
CREATE TEMP VIEW n AS SELECT i FROM generate_series(1, 20000) i;
INSERT INTO daybook.streams (stream_id, version, partition) SELECT 'order-' || i, 1, 0 FROM n;
INSERT INTO daybook.events (version, id, partition, stream_id, type, correlation_id, data)
SELECT 1, gen_random_uuid(), 0, 'order-' || i, 'placed', 'c' || i, '' FROM n;
INSERT INTO daybook.sagas (saga, key, run, version, kind, state, progress, content_type, data, started_by, correlation_id, ended_at)
SELECT 'checkout', i, 1, 1, 'process', 'completed', '', '', '', gen_random_uuid(), 'c' || i, now() FROM n;
INSERT INTO daybook.letters (letter, consumer, version, sequence, partition, position, state, kind, attempts, round, fingerprint, errors,
       first_errors, first_failed_at, last_failed_at, handler, program, id, type, schema_version, flags, content_type, tenant,
       correlation_id, causation_id, actor, headers, data, recorded_at)
SELECT gen_random_uuid(), 'view' || i % 3, 1, 'order-' || i, 0, i, 'parked', '', 1, 1, '', '{}', '{}', now(), now(), '', '',
       gen_random_uuid(), '', 1, 0, '', '', '', '', '', '', '', now() FROM n LIMIT 10000;
ANALYZE daybook.streams, daybook.events, daybook.sagas, daybook.letters`)
	r := Reader{DB: explained{pool, t}}
	for range 2 {
		m, err := r.Search(ctx, SearchQuery{Text: "order 812"})
		wantText(t, fmt.Sprint(len(m.Streams), len(m.Sagas), len(m.DeadLetters), err), "1 1 1 <nil>")
		for text, want := range map[string]int{"ord": maxPrefixed, "0": 0} {
			m, err = r.Search(ctx, SearchQuery{Text: text})
			wantText(t, fmt.Sprint(len(m.Prefixed), err), fmt.Sprint(want, nil))
		}
		streams, _, err := r.Streams(ctx, StreamFilter{Category: "order"}, "order-5", 50)
		livetest.Check(t, err)
		events, _, err := r.Events(ctx, streams[49], 0, 50)
		wantText(t, fmt.Sprint(len(events), err), "1 <nil>")
		start, err := r.tailStart(ctx, TailQuery{Last: 10}, 20_000)
		wantText(t, fmt.Sprint(start, err), "19990 <nil>")
		trace, err := r.Trace(ctx, TraceQuery{ID: "c812", Near: 812, Scan: 500, Limit: 50})
		wantText(t, fmt.Sprint(len(trace.Nodes), len(trace.Sagas), trace.Complete == trace.Indexed, err), "1 1 true <nil>")
		livetest.Check(t, postgres.IndexCorrelations(ctx, pool, ""))
	}
}
