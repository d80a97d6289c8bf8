package pgstore_test

import (
	"errors"
	"fmt"
	"iter"
	"log/slog"
	"math"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/command/protocol"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/snapshot"
)

// spreadLog has two events of the stream long in each of the table partitions 1, 101 and 201, and one of a short stream.
type spreadLog struct {
	pool  *pgxpool.Pool
	store *pgstore.Store
	long  eventstore.StreamID
	short map[int]eventstore.StreamID
}

func newSpreadLog(t *testing.T) spreadLog {
	l := spreadLog{pool: smallRanges(t), long: newStream("long"), short: map[int]eventstore.StreamID{}}
	l.store = openStore(t, l.pool, pgstore.Config{Routes: []eventstore.Route{{Topic: "all", Categories: []string{"long"}}}})
	for _, start := range []int{1, 101, 201} {
		mustExec(t, l.pool, `SELECT setval('daybook.log_position', $1)`, start)
		l.short[start] = newStream("short")
		mustAppend(t, l.store, eventstore.To(l.long, eventstore.AnyVersion, manyEvents(2)...), eventstore.To(l.short[start], eventstore.NoStream, manyEvents(1)...))
	}
	return l
}

func drain(events iter.Seq2[eventstore.RecordedEvent, error]) error {
	for _, err := range events {
		if err != nil {
			return err
		}
	}
	return nil
}

func wantMissing(t *testing.T, reader string, err error, text string) {
	t.Helper()
	if !errors.Is(err, eventstore.ErrHistory) || !strings.Contains(err.Error(), text) {
		t.Errorf("%s: got %v, want ErrHistory with %q", reader, err, text)
	}
}

func (l spreadLog) wantStreamsFail(t *testing.T, start int, text string) {
	t.Helper()
	ctx := t.Context()
	for _, id := range []eventstore.StreamID{l.long, l.short[start]} {
		wantMissing(t, "ReadStream", drain(l.store.ReadStream(ctx, id, eventstore.Range{})), text)
		_, events, err := l.store.Snapshots().Load(ctx, id, "none", 0)
		livetest.Check(t, err)
		wantMissing(t, "Snapshots.Load", drain(events), text)
	}
	first := eventstore.Version(start/50 + 1)
	for _, r := range []eventstore.Range{{To: first}, {From: first}, {From: first, Limit: 1}} {
		wantMissing(t, fmt.Sprint("ReadStream ", r), drain(l.store.ReadStream(ctx, l.long, r)), text)
	}
	for other, id := range l.short {
		if other != start && len(streamEvents(t, l.store, id)) != 1 {
			t.Errorf("the stream in partition %d is unreadable", other)
		}
	}
	if n := len(streamEvents(t, l.store, newStream("absent"))); n != 0 {
		t.Errorf("an absent stream has %d events", n)
	}
}

func TestDetachedPartitionFailsEveryReader(t *testing.T) {
	t.Parallel()
	ctx, l := t.Context(), newSpreadLog(t)
	for _, start := range []int{1, 101, 201} {
		name := fmt.Sprint("events_", start)
		mustExec(t, l.pool, "ALTER TABLE daybook.events DETACH PARTITION daybook."+name+" CONCURRENTLY")
		l.wantStreamsFail(t, start, name)
		wantMissing(t, "ReadAll", drain(l.store.ReadAll(ctx, eventstore.Position{}, eventstore.Filter{Types: []string{"other"}})), name)
		_, err := l.store.Log().ReadPage(ctx, eventstore.Position{}, eventstore.Filter{}, 100)
		wantMissing(t, "ReadPage", err, name)
		partition := queryValue[int](t, l.pool, "SELECT partition FROM daybook.streams WHERE stream_id = $1", l.long.String())
		_, err = l.store.Log().ReadSequence(ctx, partition, l.long.String(), eventstore.Position{}, eventstore.Position{}, eventstore.Filter{}, 100)
		wantMissing(t, "ReadSequence", err, name)
		_, err = l.store.Outbox().ReadPage(ctx, protocol.OutboxQuery{Partition: protocol.AllPartitions, Limit: 100})
		wantMissing(t, "Outbox.ReadPage", err, name)
		if defects, err := l.store.Check(ctx, 10); err != nil || len(defects) != 1 || !strings.Contains(defects[0].Detail, name) {
			t.Errorf("Check = %v, %v, want one defect that names the table partition", defects, err)
		}
		if start == 201 {
			_, err := pgstore.New(ctx, l.pool, pgstore.Config{Logger: slog.New(slog.DiscardHandler)})
			wantMissing(t, "New", err, name)
		} else if n := len(logEvents(t, l.store, eventstore.PositionAt(200))); n != 3 {
			t.Errorf("a reader beyond the gap gets %d events, want 3", n)
		}
		missing, _ := errors.AsType[*eventstore.HistoryError](err)
		_, remedy, _ := strings.Cut(missing.Remedy, "run ")
		mustExec(t, l.pool, remedy)
		if n := len(streamEvents(t, l.store, l.long)); n != 6 {
			t.Errorf("%d events after the remedy, want 6", n)
		}
	}
}

func TestMissingEventsFailStreamsOfManyPartitions(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	l := newSpreadLog(t)
	skipPositions(t, l.store, 2000)
	mustAppend(t, l.store, eventstore.To(newStream("last"), eventstore.NoStream, manyEvents(1)...))
	for _, start := range []int{1, 101, 201} {
		mustExec(t, l.pool, fmt.Sprintf(`CREATE TABLE saved AS TABLE daybook.events_%[1]d;
			ALTER TABLE daybook.events_%[1]d DISABLE TRIGGER ALL; DELETE FROM daybook.events_%[1]d`, start))
		l.wantStreamsFail(t, start, "is missing from the events table")
		defects, err := l.store.Check(t.Context(), 10)
		if err != nil || len(defects) < 2 || defects[0].Stream != l.long.String() {
			t.Errorf("Check without partition %d = %v, %v, want defects of both streams", start, defects, err)
		}
		mustExec(t, l.pool, fmt.Sprintf("INSERT INTO daybook.events_%d TABLE saved; DROP TABLE saved", start))
	}
	mustExec(t, l.pool, "DROP TABLE daybook.events_101")
	l.wantStreamsFail(t, 101, "events_101")
}

func TestSnapshotDoesNotHideMissingEvents(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	ctx, l := t.Context(), newSpreadLog(t)
	at := streamEvents(t, l.store, l.long)[1]
	livetest.Check(t, l.store.Snapshots().Save(ctx, snapshot.Snapshot{Stream: l.long, Fingerprint: "f", Version: at.Version, Position: at.Position}, 1))
	mustExec(t, l.pool, "DROP TABLE daybook.events_101, daybook.events_201")
	_, events, err := l.store.Snapshots().Load(ctx, l.long, "f", math.MaxInt64)
	livetest.Check(t, err)
	wantMissing(t, "Snapshots.Load", drain(events), "events_101")
}

func TestDetachedOutboxPartitionIsNeitherSkippedNorCleaned(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	l := newSpreadLog(t)
	mustExec(t, l.pool, "ALTER TABLE daybook.outbox DETACH PARTITION daybook.outbox_101")
	_, err := l.store.Outbox().ReadPage(t.Context(), protocol.OutboxQuery{Partition: protocol.AllPartitions, Limit: 100})
	wantMissing(t, "Outbox.ReadPage", err, "outbox_101")
	if _, err := l.pool.Exec(t.Context(), "UPDATE daybook.store SET outbox_cleaned = 200"); !pgsql.Is(err, "DB010") {
		t.Errorf("cleaning past the partition: got %v, want SQLSTATE DB010", err)
	}
}

func TestRenamedTablePartitionsAreReadable(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	l := newSpreadLog(t)
	livetest.Check(t, l.store.EnsureRanges(t.Context()))
	mustExec(t, l.pool, `ALTER TABLE daybook.events_101 RENAME TO archived; DROP TABLE daybook.events_401;
		ALTER TABLE daybook.events DETACH PARTITION daybook.events_1;
		ALTER TABLE daybook.events_1 SET SCHEMA public;
		ALTER TABLE daybook.events ATTACH PARTITION public.events_1 FOR VALUES FROM (MINVALUE) TO (101)`)
	if n := len(logEvents(t, l.store, eventstore.Position{})); n != 9 {
		t.Errorf("%d events, want 9", n)
	}
}

func TestStreamHiddenByRowSecurityIsAbsent(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	l := newSpreadLog(t)
	store := openStore(t, livetest.RuntimeRole(t, l.pool, ""), pgstore.Config{})
	mustExec(t, l.pool, "ALTER TABLE daybook.events ENABLE ROW LEVEL SECURITY; CREATE POLICY late ON daybook.events USING (position > 100)")
	if n := len(streamEvents(t, store, l.short[1])); n != 0 {
		t.Errorf("%d events, want none", n)
	}
	wantMissing(t, "a partly hidden stream", drain(store.ReadStream(t.Context(), l.long, eventstore.Range{})), "version 1")
}

func TestImportDoesNotCountMissingEventsAsStored(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	ctx, l := t.Context(), newSpreadLog(t)
	history := logEvents(t, l.store, eventstore.Position{})
	mustExec(t, l.pool, "DROP TABLE daybook.events_101")
	_, err := l.store.Import(ctx, func(yield func(eventstore.RecordedEvent, error) bool) {
		for _, e := range history {
			if !yield(e, nil) {
				return
			}
		}
	}, pgstore.ImportConfig{})
	wantMissing(t, "Import", err, "missing")
}
