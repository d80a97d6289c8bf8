package pgstore_test

import (
	"fmt"
	"math"
	"strings"
	"testing"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

func TestSpreadStreamIsReadFromItsTablePartitions(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	ctx, pool := t.Context(), smallRanges(t)
	writer := openStore(t, pool, pgstore.Config{})
	sparse, dense, large := newStream("sparse"), newStream("dense"), newStream("large")
	add := func(id eventstore.StreamID, events ...eventstore.EventData) {
		mustAppend(t, writer, eventstore.To(id, eventstore.AnyVersion, events...))
	}
	for partition := range 44 {
		mustExec(t, pool, `SELECT setval('daybook.log_position', $1)`, 100*partition+1)
		skipPositions(t, writer, 0)
		add(dense, manyEvents(1)...)
		if partition%10 == 0 {
			add(sparse, manyEvents(2)...)
			add(large, newEvent(strings.Repeat("x", partition*2000)))
		}
	}
	reader, counts := openCountedStore(t, pool, pgstore.Config{})
	// read reads a stream twice, and returns the cost of the second read.
	read := func(step string, id eventstore.StreamID) string {
		t.Helper()
		want := plainStream(t, pool, id)
		wantRecorded(t, step, reader.ReadStream(ctx, id, eventstore.Range{}), want)
		wantRecorded(t, step+", a part", reader.ReadStream(ctx, id, eventstore.Range{From: 2, Limit: 3}), want[1:4])
		wantRecorded(t, step+", beyond the end", reader.ReadStream(ctx, id, eventstore.Range{From: math.MaxInt64}), nil)
		counts.trips.Store(0)
		counts.statements.Store(0)
		if id == large {
			wantRecorded(t, step, reader.ReadStream(ctx, id, eventstore.Range{}), want)
		} else {
			wantRecorded(t, step+", for a fold", readForFold(ctx, reader, id, eventstore.Range{}), foldFields(want))
		}
		return fmt.Sprintf("%d trips, %d statements", counts.trips.Load(), counts.statements.Load())
	}
	wantCost := func(step string, id eventstore.StreamID, want string) {
		t.Helper()
		if got := read(step, id); got != want {
			t.Errorf("%s: got %s, want %s", step, got, want)
		}
	}
	wantCost("sparse", sparse, "1 trips, 6 statements")
	wantCost("dense", dense, "2 trips, 5 statements")
	read("large events", large)

	add(sparse, manyEvents(1)...)
	wantCost("after an append by another store", sparse, "1 trips, 7 statements")
	skipPositions(t, writer, 300)
	add(sparse, manyEvents(1)...)
	read("after an append to a table partition that the reader does not know", sparse)

	// A restore can leave the same versions at other positions.
	mustExec(t, pool, `SET session_replication_role = replica; UPDATE daybook.events SET position = position + 150 WHERE stream_id LIKE 'sparse%' AND version BETWEEN 3 AND 7;
		RESET session_replication_role`)
	wantCost("after the events have moved", sparse, "1 trips, 9 statements")

	mustExec(t, pool, `DROP TABLE daybook.events_1101`)
	wantMissing(t, "a hinted table partition is missing", drain(reader.ReadStream(ctx, sparse, eventstore.Range{})), "events_1101")
}
