package pgstore_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/checks/snapshottest"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/snapshot"
)

// loadSnapshot returns the stream's snapshot, which is zero if there is none, and the versions of the events loaded
// with it.
func loadSnapshot(t testing.TB, s *pgstore.Snapshots, id eventstore.StreamID, fingerprint string) (snapshot.Snapshot, []eventstore.Version) {
	t.Helper()
	snap, list, err := s.Load(t.Context(), id, fingerprint, 0)
	if err != nil {
		t.Fatal(err)
	}
	var versions []eventstore.Version
	for e, err := range list {
		if err != nil {
			t.Fatal(err)
		}
		versions = append(versions, e.Version)
	}
	return snap, versions
}

func TestSnapshots(t *testing.T) {
	t.Parallel()
	trips := &roundTrips{}
	pool := pgtest.New(t, pgtest.WithPoolConfig(func(c *pgxpool.Config) { c.ConnConfig.Tracer = trips }))
	store := openStore(t, pool, pgstore.Config{})
	snapshots := store.Snapshots()
	id := newStream("s")
	if snap, versions := loadSnapshot(t, snapshots, id, "f"); snap.Version != 0 || len(versions) != 0 {
		t.Errorf("absent stream: got %+v and versions %v, want neither", snap, versions)
	}
	mustAppend(t, store, eventstore.To(id, eventstore.NoStream, manyEvents(10)...))
	list := streamEvents(t, store, id)
	at := func(v int) snapshot.Snapshot {
		return snapshot.Snapshot{Stream: id, Fingerprint: "f", Version: eventstore.Version(v), Position: list[v-1].Position,
			ContentType: "c", Data: fmt.Append(nil, v), TakenAt: time.Date(2024, 1, 2, 3, 4, 5, 6000, time.UTC)}
	}
	save := func(s snapshot.Snapshot) {
		t.Helper()
		if err := snapshots.Save(t.Context(), s, 2); err != nil {
			t.Fatal(err)
		}
	}
	check := func(what, fingerprint string, version, events int) {
		t.Helper()
		var snap snapshot.Snapshot
		var versions []eventstore.Version
		n := trips.during(func() { snap, versions = loadSnapshot(t, snapshots, id, fingerprint) })
		first := max(version, 1)
		if snap.Version != eventstore.Version(version) || len(versions) != events || events > 0 && versions[0] != eventstore.Version(first) {
			t.Errorf("%s: snapshot at %d with events %v, want %d and %d events", what, snap.Version, versions, version, events)
		}
		if n != 1 {
			t.Errorf("%s: got %d round trips, want 1", what, n)
		}
	}
	check("no snapshot", "f", 0, 10)
	save(at(4))
	check("at 4", "f", 4, 7)
	save(at(8))
	save(at(6)) // a racing save that comes late
	check("at 8", "f", 8, 3)
	check("another fingerprint", "g", 0, 10)
	if snap, _ := loadSnapshot(t, snapshots, id, "f"); string(snap.Data) != "8" || snap.ContentType != "c" || snap.Position != list[7].Position ||
		!snap.TakenAt.Equal(at(8).TakenAt) || snap.TakenAt.Location() != time.UTC || snap.Stream != id || snap.Fingerprint != "f" {
		t.Errorf("got %+v, want the snapshot saved at version 8", snap)
	}
	for _, err := range concurrently(8, func(i int) error { return snapshots.Save(t.Context(), at(i+3), 2) }) {
		if err != nil {
			t.Error(err)
		}
	}
	check("after racing saves", "f", 10, 1)
	if err := snapshots.Delete(t.Context(), id); err != nil {
		t.Error(err)
	}
	check("deleted", "f", 0, 10)
	if err := snapshots.Delete(t.Context(), newStream("none")); err != nil {
		t.Error(err)
	}

	// The loaded events reveal a snapshot that does not match the stream. There are none if the snapshot is newer than
	// the stream. Otherwise the first event has a different position than the snapshot.
	newer := at(10)
	newer.Version, newer.Position = 12, eventstore.PositionAt(list[9].Position.Ordinal()+2)
	save(at(8))
	save(newer)
	if snap, versions := loadSnapshot(t, snapshots, id, "f"); len(versions) != 0 || snap.Version != 12 {
		t.Errorf("snapshot newer than the stream: got %+v with %d events, want version 12 with none", snap, len(versions))
	}
	mustAppend(t, store, eventstore.To(newStream("other"), eventstore.NoStream, manyEvents(5)...))
	mustAppend(t, store, eventstore.To(id, eventstore.Exactly(10), manyEvents(5)...))
	if snap, versions := loadSnapshot(t, snapshots, id, "f"); snap.Version != 12 || len(versions) != 4 || versions[0] != 12 {
		t.Errorf("snapshot at a wrong position: got %+v with versions %v, want version 12 with 12 to 15", snap, versions)
	}
	if got := streamEvents(t, store, id)[11].Position; got == newer.Position {
		t.Errorf("position %s was meant to be wrong, but matches the event", got)
	}
	var older snapshot.Snapshot
	if n := trips.during(func() {
		var err error
		if older, _, err = snapshots.Load(t.Context(), id, "f", 12); err != nil {
			t.Fatal(err)
		}
	}); n != 1 || older.Version != 8 {
		t.Errorf("previous snapshot: got %+v in %d round trips, want version 8 in 1", older, n)
	}
	if n := trips.during(func() { save(at(10)) }); n != 1 {
		t.Errorf("Save took %d round trips, want 1", n)
	}
}

func TestSnapshotOfALongStream(t *testing.T) {
	t.Parallel()
	store, _ := freshStore(t, pgstore.Config{})
	id := newStream("long")
	mustAppend(t, store, eventstore.To(id, eventstore.NoStream, manyEvents(3500)...))
	if _, versions := loadSnapshot(t, store.Snapshots(), id, "f"); len(versions) != 3500 || versions[3499] != 3500 {
		t.Errorf("got %d events, want 3500", len(versions))
	}
	at := streamEvents(t, store, id)[999]
	if err := store.Snapshots().Save(t.Context(), snapshot.Snapshot{Stream: id, Fingerprint: "f", Version: 1000, Position: at.Position}, 2); err != nil {
		t.Fatal(err)
	}
	snap, versions := loadSnapshot(t, store.Snapshots(), id, "f")
	if snap.Version != 1000 || len(versions) != 2501 || versions[0] != 1000 || versions[2500] != 3500 {
		t.Errorf("got a snapshot at %d and %d events, want 1000 and 2501", snap.Version, len(versions))
	}
}

func TestSnapshotSuite(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	snapshottest.Run(t, func(t *testing.T) (eventstore.Store, snapshot.Store) {
		store, _ := freshStore(t, pgstore.Config{})
		return store, store.Snapshots()
	})
}

// With many table partitions, a different statement reads the events after a snapshot.
func TestSnapshotSuiteWithManyTablePartitions(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	snapshottest.Run(t, func(t *testing.T) (eventstore.Store, snapshot.Store) {
		pool := smallRanges(t)
		mustExec(t, pool, `SELECT daybook.ensure_ranges(20)`)
		store := openStore(t, pool, pgstore.Config{})
		return store, store.Snapshots()
	})
}
