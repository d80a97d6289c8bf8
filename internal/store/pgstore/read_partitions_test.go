package pgstore_test

import (
	"bytes"
	"fmt"
	"iter"
	"math/rand/v2"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/store/eventlog"
	"github.com/daybook-go/daybook/internal/store/pagesize"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/snapshot"
)

// plainStream reads a stream with one unbounded query, in the text format.
func plainStream(t *testing.T, pool *pgxpool.Pool, id eventstore.StreamID) []eventstore.RecordedEvent {
	t.Helper()
	rows, _ := pool.Query(t.Context(), `SELECT `+eventlog.Columns+` FROM daybook.events e WHERE stream_id = $1 ORDER BY version`,
		pgx.QueryExecModeSimpleProtocol, id.String())
	events, _, err := eventlog.Collect(rows, 0)
	if err != nil {
		t.Fatal(err)
	}
	return events
}

func wantRecorded(t *testing.T, name string, got iter.Seq2[eventstore.RecordedEvent, error], want []eventstore.RecordedEvent) {
	t.Helper()
	n := 0
	for e, err := range got {
		if err != nil || n >= len(want) || !reflect.DeepEqual(e, want[n]) {
			t.Fatalf("%s: event %d of %d differs: version %d, error %v", name, n, len(want), e.Version, err)
		}
		n++
	}
	if n != len(want) {
		t.Fatalf("%s: %d events, want %d", name, n, len(want))
	}
}

// skipPositions advances the log by n positions and adds the table partitions for them.
func skipPositions(t *testing.T, store *pgstore.Store, n int) {
	t.Helper()
	mustExec(t, store.Pool(), `SELECT setval('daybook.log_position', nextval('daybook.log_position') + $1)`, n)
	if err := store.EnsureRanges(t.Context()); err != nil {
		t.Fatal(err)
	}
}

func TestStreamReadsEqualPlainQuery(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	ctx, pool, random := t.Context(), smallRanges(t), rand.New(rand.NewPCG(1, 2))
	writer := openStore(t, pool, pgstore.Config{})
	readers := []*pgstore.Store{writer} // the others have outdated lists of table partitions
	streams := []eventstore.StreamID{newStream("absent")}
	for step := range 36 {
		if step%16 == 0 {
			readers = append(readers, openStore(t, pool, pgstore.Config{}))
		}
		if step%6 == 0 {
			streams = append(streams, newStream("s"))
		}
		events := manyEvents(1 + random.IntN(50))
		events[0].Data = make([]byte, []int{0, 1, 5_000, 40_000}[random.IntN(4)])
		events[len(events)-1].Metadata.Headers = map[string]string{"note": strings.Repeat("x", step%4*200)}
		mustAppend(t, writer, eventstore.To(streams[1+random.IntN(len(streams)-1)], eventstore.AnyVersion, events...))
		skipPositions(t, writer, random.IntN(140))
	}
	for s, id := range streams {
		all := plainStream(t, pool, id)
		for i, store := range readers {
			for range 8 {
				pick := func() int { return random.IntN(2) * random.IntN(len(all)+3) }
				r := eventstore.Range{From: eventstore.Version(pick()), Limit: pick()}
				if n := pick(); n > 0 {
					r.To = r.From + eventstore.Version(n)
				}
				var want []eventstore.RecordedEvent
				for _, e := range all {
					if e.Version >= r.From && (r.To == 0 || e.Version <= r.To) && (r.Limit == 0 || len(want) < r.Limit) {
						want = append(want, e)
					}
				}
				wantRecorded(t, fmt.Sprintf("stream %d, reader %d, %+v", s, i, r), store.ReadStream(ctx, id, r), want)
			}
			for k := range min(len(all), 3) {
				at := random.IntN(len(all))
				position := []eventstore.Position{all[at].Position, eventstore.PositionAt(1 + random.Int64N(4000)), eventstore.PositionAt(1e6)}[k]
				saved := snapshot.Snapshot{Stream: id, Fingerprint: fmt.Sprint(i, k), Version: all[at].Version, Position: position}
				if err := store.Snapshots().Save(ctx, saved, 1); err != nil {
					t.Fatal(err)
				}
				_, rest, err := store.Snapshots().Load(ctx, id, saved.Fingerprint, 0)
				if err != nil {
					t.Fatal(err)
				}
				wantRecorded(t, fmt.Sprintf("snapshot %+v", saved), rest, all[at:])
			}
		}
	}
}

// An append during a read can put one event into a table partition that was read, and the next into one that was not.
func TestStreamReadHasNoGapAfterConcurrentAppend(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	store, id := openStore(t, smallRanges(t), pgstore.Config{}), newStream("s")
	skipPositions(t, store, 1550) // the last table partition of a block
	mustAppend(t, store, eventstore.To(id, eventstore.NoStream, newEvent("1")))
	var version eventstore.Version
	for e, err := range store.ReadStream(t.Context(), id, eventstore.Range{}) {
		if version++; err != nil || e.Version != version {
			t.Fatalf("version %d, want %d: %v", e.Version, version, err)
		}
		if version == 1 {
			mustAppend(t, store, eventstore.To(id, eventstore.Exactly(1), manyEvents(100)...))
		}
	}
	if version == 0 {
		t.Error("no events")
	}
}

func TestOldStreamIsReadFromOneTablePartition(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	store, id := openStore(t, smallRanges(t), pgstore.Config{}), newStream("old")
	skipPositions(t, store, 110)
	mustAppend(t, store, eventstore.To(id, eventstore.NoStream, manyEvents(20)...))
	skipPositions(t, store, 1500)
	for _, prepare := range []string{`SELECT`, `ANALYZE daybook.events`} {
		mustExec(t, store.Pool(), prepare)
		tx := beginTx(t, store.Pool())
		for range 20 {
			if n := len(streamEvents(t, livetest.InTx(store, tx), id)); n != 20 {
				t.Fatalf("got %d events, want 20", n)
			}
		}
		locked := queryValue[[]string](t, tx, `
			SELECT array_agg(c.relname::text) FROM pg_locks l JOIN pg_class c ON c.oid = l.relation
			 WHERE l.pid = pg_backend_pid() AND c.relkind = 'r' AND c.relname LIKE 'events%'`)
		if !slices.Equal(locked, []string{"events_101"}) {
			t.Errorf("after %s: locked %v, want only events_101", prepare, locked)
		}
		sql := queryValue[string](t, tx, `SELECT statement FROM pg_prepared_statements WHERE strpos(statement, $1) > 0 AND generic_plans > 0`, "position < 201")
		mustExec(t, tx, `SET LOCAL plan_cache_mode = force_generic_plan`)
		mustExec(t, tx, `SET LOCAL enable_seqscan = off`) // as during each read of the store
		if plan, err := genericPlan(t.Context(), tx.Conn(), sql); err != nil || !strings.Contains(plan, "stream_version") || strings.Contains(plan, "pkey") {
			t.Errorf("after %s: %v\n%s", prepare, err, plan)
		}
		mustCommit(t, tx)
	}
}

func TestStreamReadsAgreeInEveryQueryMode(t *testing.T) {
	t.Parallel()
	store, pool := freshStore(t, pgstore.Config{Clock: func() time.Time { return time.Date(1969, 7, 20, 20, 17, 40, 123456000, time.UTC) }})
	events := manyEvents(40)
	events[1] = eventstore.EventData{Type: "other", SchemaVersion: 3, Flags: -2, ContentType: "a/b", Metadata: eventstore.Metadata{
		Tenant: "ä", Actor: `\x41`, CorrelationID: "c", CausationID: "d", Headers: map[string]string{"k": "v"},
	}}
	events[35].Data = bytes.Repeat([]byte{0, 255}, pagesize.Bytes/1000) // too large for the first query
	write := eventstore.To(newStream("s"), eventstore.NoStream, events...)
	write.PartitionKey = "key"
	mustAppend(t, store, write)
	want := plainStream(t, pool, write.Stream)
	if len(want) != len(events) || !reflect.DeepEqual(want[1].Metadata, events[1].Metadata) || want[2].Metadata.Tenant != "" {
		t.Fatalf("%d events, starting with %+v", len(want), want[:3])
	}
	for mode := pgx.QueryExecModeCacheStatement; mode <= pgx.QueryExecModeSimpleProtocol; mode++ {
		cfg := pool.Config()
		cfg.ConnConfig.DefaultQueryExecMode = mode
		tx := beginTx(t, livetest.Connect(t, cfg))
		wantRecorded(t, mode.String(), livetest.InTx(store, tx).ReadStream(t.Context(), write.Stream, eventstore.Range{}), want)
	}
}
