package registry_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

// takeSegments registers a consumer and returns a request for each of its leases.
func takeSegments(t *testing.T, pool *pgxpool.Pool, segments int) []registry.LeaseRequest {
	t.Helper()
	ref := registry.Ref{Name: "view", Version: 1}
	must(t, registry.Register(t.Context(), pool, ref, registry.Spec{Kind: "view", Segments: segments}))
	requests := make([]registry.LeaseRequest, segments)
	for i := range requests {
		requests[i].Lease = registry.Lease{Ref: ref, Segment: i, Owner: "host/1/0123456789abcdef", Duration: time.Hour}
		_, err := requests[i].Take(t.Context(), pool)
		must(t, err)
	}
	return requests
}

// queueStep queues a commit that moves the checkpoint by one position.
func queueStep(b *pgx.Batch, r *registry.LeaseRequest) {
	r.QueueCommit(b, r.From, r.From+1, registry.Moves{Topics: []string{}, Partitions: []int32{}, Before: []int64{}, After: []int64{}}, false)
	r.From++
}

// segmentBlocks returns the blocks of the table segments and its index that f reads on conn.
func segmentBlocks(t *testing.T, conn *pgxpool.Conn, f func()) int64 {
	t.Helper()
	fetched := func() (n int64) {
		_, err := conn.Exec(t.Context(), "SELECT pg_stat_force_next_flush()")
		must(t, err, conn.QueryRow(t.Context(), `
SELECT heap_blks_hit + heap_blks_read + idx_blks_hit + idx_blks_read FROM pg_statio_user_tables WHERE relname = 'segments'`).Scan(&n))
		return n
	}
	before := fetched()
	f()
	return fetched() - before
}

func TestOldRowVersionsAreNotRead(t *testing.T) {
	t.Parallel()
	const versions, calls = 5000, 100
	for _, segments := range []int{1, 2} {
		t.Run(fmt.Sprint(segments, " segments"), func(t *testing.T) {
			t.Parallel()
			pool, ctx := pgtest.New(t), t.Context()
			livetest.Exec(t, pool, "ALTER TABLE daybook.segments SET (autovacuum_enabled = false)") // its reads would be counted
			requests := takeSegments(t, pool, segments)
			livetest.Exec(t, pool, "ANALYZE daybook.segments") // the table has one page, which favours sequential scans
			report, err := pool.BeginTx(ctx, pgx.TxOptions{IsoLevel: pgx.RepeatableRead, AccessMode: pgx.ReadOnly})
			must(t, err)
			defer func() { _ = report.Rollback(ctx) }()
			_, err = report.Exec(ctx, "SELECT FROM daybook.events")
			must(t, err)
			conn, err := pool.Acquire(ctx)
			must(t, err)
			defer conn.Release()

			commit := func(n int) {
				b := &pgx.Batch{}
				for i := range n {
					queueStep(b, &requests[i%segments])
				}
				must(t, conn.SendBatch(ctx, b).Close())
			}
			r := &requests[0]
			read := func(from string) func() {
				return func() {
					var n int
					var floor int64
					must(t, conn.QueryRow(ctx, "SELECT count(*), max(floor) FROM "+from).Scan(&n, &floor))
					if n != segments || floor != r.From {
						t.Fatalf("got %d segments up to %d, want %d up to %d", n, floor, segments, r.From)
					}
				}
			}
			perCall := func(call func()) int64 {
				return segmentBlocks(t, conn, func() {
					for range calls {
						call()
					}
				}) / calls
			}
			advance := func() {
				r.To = r.From + 1
				if got, err := registry.Advance.Run(ctx, conn, *r); err != nil || got[0] != registry.OK {
					t.Fatalf("advance: got %q, %v", got, err)
				}
				r.From++
			}
			operations := map[string]func(){"commit": func() { commit(1) }, "advance": advance, "read": read("daybook.segments_of('view', 1)")}
			for _, call := range operations { // the plans are made while the table is small
				perCall(call)
			}
			for range versions / calls {
				commit(calls)
			}
			walk := perCall(read("daybook.segments WHERE consumer = 'view'"))
			if walk < 80 {
				t.Fatalf("a plain lookup reads %d blocks, want the old versions to fill at least 80", walk)
			}
			for name, call := range operations {
				got := perCall(call)
				t.Logf("%s: %d blocks; a plain lookup: %d", name, got, walk)
				if got > 20 {
					t.Errorf("%s reads %d blocks, want at most 20", name, got)
				}
			}
		})
	}
}

// A commit that waits for the segment's lock checks and updates the version that the other transaction wrote.
func TestCommitAfterWaitingForLock(t *testing.T) {
	t.Parallel()
	for change, want := range map[string]string{"expires_at = 'infinity'": "(1)", "epoch = epoch + 1": "(0)", "parked_rev = 1": "(0)", "floor = 7": "(7)"} {
		pool, ctx := pgtest.New(t), t.Context()
		r := takeSegments(t, pool, 1)[0]
		other, err := pool.Begin(ctx)
		must(t, err)
		defer func() { _ = other.Rollback(ctx) }()
		_, err = other.Exec(ctx, "UPDATE daybook.segments SET "+change)
		must(t, err)
		b, committed := &pgx.Batch{}, make(chan error, 1)
		queueStep(b, &r)
		go func() { committed <- pool.SendBatch(ctx, b).Close() }()
		livetest.Until(t, pool, "the commit waits", "SELECT EXISTS (SELECT FROM pg_stat_activity WHERE datname = current_database() AND wait_event_type = 'Lock')")
		must(t, other.Commit(ctx))
		if err := <-committed; (err == nil) != (want == "(1)") {
			t.Errorf("after %s: got error %v", change, err)
		}
		wantSegments(t, pool, r.Ref, "floor", want)
	}
}
