package pgstore_test

import (
	"fmt"
	"testing"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/prefetch"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

func TestAnnouncedReadsShareARoundTripOnManyTablePartitions(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	const partitions = 12
	pool := smallRanges(t)
	writer := openStore(t, pool, pgstore.Config{})
	idle, busy := newStream("idle"), []eventstore.StreamID{newStream("a"), newStream("b"), newStream("c")}
	mustAppend(t, writer, eventstore.To(idle, eventstore.AnyVersion, manyEvents(3)...))
	for range partitions {
		skipPositions(t, writer, 94)
		for _, id := range busy {
			mustAppend(t, writer, eventstore.To(id, eventstore.AnyVersion, manyEvents(2)...))
		}
	}
	reader, counts := openCountedStore(t, pool, pgstore.Config{})
	readFrom := func(from eventstore.Version, streams ...eventstore.StreamID) (trips int64) {
		t.Helper()
		var reads []prefetch.Read
		for _, id := range streams {
			reads = append(reads, prefetch.Read{Stream: id, Range: eventstore.Range{From: from}})
		}
		ctx := prefetch.Announce(t.Context(), reads, func() bool { return true })
		for _, read := range reads {
			all := plainStream(t, pool, read.Stream)
			before := counts.trips.Load()
			wantRecorded(t, fmt.Sprint(read.Stream, " from ", from), reader.ReadStream(ctx, read.Stream, read.Range), all[min(int(from)-1, len(all)):])
			trips += int64(counts.trips.Load() - before)
		}
		return trips
	}
	for _, state := range []string{"without hints", "with hints"} {
		if trips := readFrom(2*partitions-1, busy...); trips != 1 {
			t.Errorf("%s: the latest events of three streams took %d round trips, want 1", state, trips)
		}
		for from := eventstore.Version(2*partitions + 2); from > 0; from-- {
			readFrom(from, append(busy, idle, newStream("absent"))...)
		}
	}
}
