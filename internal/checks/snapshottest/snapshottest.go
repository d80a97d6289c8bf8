// Package snapshottest is the conformance suite for the snapshots of the PostgreSQL and memory stores.
//
// The suite does not prescribe the result of Load for a snapshot that does not match its stream. It requires only that
// a caller can detect the mismatch by comparing version and position.
package snapshottest

import (
	"bytes"
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/snapshot"
)

// Run runs the suite as parallel subtests. Each subtest calls open, which must return an empty event store and its
// snapshot store, and must close them with t.Cleanup if necessary.
func Run(t *testing.T, open func(t *testing.T) (eventstore.Store, snapshot.Store)) {
	for name, test := range map[string]func(t *testing.T, f *fixture){
		"absent":      testAbsent,
		"round trip":  testRoundTrip,
		"newest wins": testNewestWins,
		"race":        testRace,
		"long tail":   testLongTail,
		"mismatch":    testMismatch,
		"keep":        testKeep,
		"older":       testOlder,
		"delete":      testDelete,
		"category":    testDeleteCategory,
		"invalid":     testInvalid,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := &fixture{stream: eventstore.NewStreamID("snapshottest", "a-b")}
			f.events, f.snapshots = open(t)
			test(t, f)
		})
	}
}

// fixture is one stream in the stores under test.
type fixture struct {
	events    eventstore.Store
	snapshots snapshot.Store
	stream    eventstore.StreamID
}

// appendEvents extends the stream from version from to version to. Each event's payload is its version.
func (f *fixture) appendEvents(t *testing.T, from, to eventstore.Version) {
	t.Helper()
	var events []eventstore.EventData
	for v := from + 1; v <= to; v++ {
		events = append(events, eventstore.EventData{Type: "snapshottest.happened", Data: fmt.Append(nil, v)})
	}
	_, err := f.events.Append(t.Context(), eventstore.To(f.stream, eventstore.Exactly(from), events...))
	must(t, err)
}

// snapshotAt returns an unsaved snapshot of the stream at version v.
func (f *fixture) snapshotAt(t *testing.T, v eventstore.Version) snapshot.Snapshot {
	t.Helper()
	s := snapshot.Snapshot{
		Stream: f.stream, Fingerprint: "one", Version: v, ContentType: "text/plain", Data: fmt.Appendf(nil, "state %d", v),
		TakenAt: time.Date(2020, 2, 3, 4, 5, 6, 7000, time.UTC),
	}
	for e, err := range f.events.ReadStream(t.Context(), f.stream, eventstore.Range{From: v, To: v}) {
		must(t, err)
		s.Position = e.Position
	}
	return s
}

func (f *fixture) save(t *testing.T, s snapshot.Snapshot) {
	t.Helper()
	must(t, f.snapshots.Save(t.Context(), s, 2))
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// wantLoad checks that Load returns the snapshot of the given version, or none if version is 0, and the events first to
// last.
func (f *fixture) wantLoad(t *testing.T, fingerprint string, version, first, last eventstore.Version) snapshot.Snapshot {
	t.Helper()
	return f.wantLoadBefore(t, fingerprint, 0, version, first, last)
}

func (f *fixture) wantLoadBefore(t *testing.T, fingerprint string, before, version, first, last eventstore.Version) snapshot.Snapshot {
	t.Helper()
	got, events, err := f.snapshots.Load(t.Context(), f.stream, fingerprint, before)
	must(t, err)
	if got.Version != version || got.Version == 0 != (version == 0) {
		t.Fatalf("fingerprint %q: got a snapshot at version %d, want %d", fingerprint, got.Version, version)
	}
	next := first
	for e, err := range events {
		must(t, err)
		if e.Version != next || e.Stream != f.stream || !bytes.Equal(e.Data, fmt.Append(nil, next)) {
			t.Fatalf("got version %d of %s with payload %q, want version %d", e.Version, e.Stream, e.Data, next)
		}
		if e.Version == version && e.Position != got.Position {
			t.Fatalf("the snapshot has position %s, but its last event has %s", got.Position, e.Position)
		}
		next++
	}
	if next != last+1 {
		t.Fatalf("got events up to version %d, want up to %d", next-1, last)
	}
	return got
}

func testAbsent(t *testing.T, f *fixture) {
	f.wantLoad(t, "one", 0, 1, 0)
	f.appendEvents(t, 0, 3)
	f.wantLoad(t, "one", 0, 1, 3)
}

func testRoundTrip(t *testing.T, f *fixture) {
	f.appendEvents(t, 0, 5)
	saved := f.snapshotAt(t, 3)
	f.save(t, saved)
	got := f.wantLoad(t, "one", 3, 3, 5)
	if got.Stream != saved.Stream || got.Fingerprint != "one" || got.ContentType != saved.ContentType ||
		!bytes.Equal(got.Data, saved.Data) || !got.TakenAt.Equal(saved.TakenAt) || got.TakenAt.Location() != time.UTC {
		t.Errorf("got %+v, want %+v", got, saved)
	}
	got.Data[0] = 'X'
	if again := f.wantLoad(t, "one", 3, 3, 5); !bytes.Equal(again.Data, saved.Data) {
		t.Error("modifying a loaded snapshot changed the stored one")
	}
	// A snapshot of the last version comes with only that event. Empty data is a valid state.
	last := f.snapshotAt(t, 5)
	last.Data = nil
	f.save(t, last)
	if got := f.wantLoad(t, "one", 5, 5, 5); len(got.Data) != 0 {
		t.Errorf("got data %q, want none", got.Data)
	}
}

func testNewestWins(t *testing.T, f *fixture) {
	f.appendEvents(t, 0, 5)
	f.save(t, f.snapshotAt(t, 4))
	same := f.snapshotAt(t, 4)
	same.Data = []byte("later, but the same version")
	for _, s := range []snapshot.Snapshot{f.snapshotAt(t, 2), same} {
		f.save(t, s)
		if got := f.wantLoad(t, "one", 4, 4, 5); string(got.Data) != "state 4" {
			t.Errorf("got data %q, want the first snapshot saved at version 4", got.Data)
		}
	}
	other := f.snapshotAt(t, 2)
	other.Fingerprint = "two"
	f.save(t, other)
	f.wantLoad(t, "one", 4, 4, 5)
	f.wantLoad(t, "two", 2, 2, 5)
	f.wantLoad(t, "three", 0, 1, 5)
}

func testRace(t *testing.T, f *fixture) {
	const versions = 20
	f.appendEvents(t, 0, versions)
	var group sync.WaitGroup
	for v := range eventstore.Version(versions) {
		s := f.snapshotAt(t, v+1)
		group.Go(func() {
			if err := f.snapshots.Save(t.Context(), s, 2); err != nil {
				t.Error(err)
			}
		})
	}
	group.Wait()
	f.wantLoad(t, "one", versions, versions, versions)
}

// wantRetained checks that exactly the given snapshot versions are stored, newest first. last is the stream's version.
func (f *fixture) wantRetained(t *testing.T, fingerprint string, last eventstore.Version, versions ...eventstore.Version) {
	t.Helper()
	before := eventstore.Version(0)
	for _, v := range versions {
		got := f.wantLoadBefore(t, fingerprint, before, v, v, last)
		if want := fmt.Sprintf("state %d", v); string(got.Data) != want {
			t.Errorf("version %d: got data %q, want %q", v, got.Data, want)
		}
		before = v
	}
	f.wantLoadBefore(t, fingerprint, before, 0, 1, last)
}

func testKeep(t *testing.T, f *fixture) {
	f.appendEvents(t, 0, 9)
	for _, step := range []struct {
		version  eventstore.Version
		keep     int
		retained []eventstore.Version
	}{
		{2, 3, []eventstore.Version{2}},
		{3, 3, []eventstore.Version{3, 2}},
		{5, 3, []eventstore.Version{5, 3, 2}},
		{6, 3, []eventstore.Version{6, 5, 3}},
		{4, 3, []eventstore.Version{6, 5, 3}}, // older than the newest, so it is ignored
		{7, 2, []eventstore.Version{7, 6}},
		{8, 1, []eventstore.Version{8}},
		{9, 0, []eventstore.Version{9}}, // at least one is retained
	} {
		other := f.snapshotAt(t, step.version)
		other.Fingerprint = "two" // retention applies to each fingerprint separately
		must(t, f.snapshots.Save(t.Context(), other, 100))
		must(t, f.snapshots.Save(t.Context(), f.snapshotAt(t, step.version), step.keep))
		f.wantRetained(t, "one", 9, step.retained...)
	}
	f.wantRetained(t, "two", 9, 9, 8, 7, 6, 5, 3, 2)
}

// testOlder checks that Load returns the newest snapshot below the version before.
func testOlder(t *testing.T, f *fixture) {
	f.appendEvents(t, 0, 9)
	for _, v := range []eventstore.Version{2, 5, 8} {
		must(t, f.snapshots.Save(t.Context(), f.snapshotAt(t, v), 9))
	}
	for before, version := range map[eventstore.Version]eventstore.Version{1: 0, 2: 0, 3: 2, 5: 2, 6: 5, 8: 5, 9: 8, 100: 8, 0: 8} {
		f.wantLoadBefore(t, "one", before, version, max(version, 1), 9)
	}
}

func testLongTail(t *testing.T, f *fixture) {
	const length = 2500 // more than one page in any store
	f.appendEvents(t, 0, length)
	f.save(t, f.snapshotAt(t, 2))
	f.wantLoad(t, "one", 2, 2, length)
	// The caller may leave the iterator unread, or stop early.
	for range 50 {
		_, _, err := f.snapshots.Load(t.Context(), f.stream, "one", 0)
		must(t, err)
	}
	_, events, err := f.snapshots.Load(t.Context(), f.stream, "one", 0)
	must(t, err)
	for _, err := range events {
		must(t, err)
		break
	}
}

// testMismatch checks that a caller can detect a snapshot whose last event is not in the stream.
func testMismatch(t *testing.T, f *fixture) {
	f.appendEvents(t, 0, 3)
	future := f.snapshotAt(t, 3)
	future.Version = 9
	elsewhere := f.snapshotAt(t, 2)
	elsewhere.Position = eventstore.PositionAt(1 << 40)
	before := f.snapshotAt(t, 3)
	before.Position = f.snapshotAt(t, 1).Position
	for _, s := range []snapshot.Snapshot{future, elsewhere, before} {
		must(t, f.snapshots.Delete(t.Context(), f.stream))
		f.save(t, s)
		got, events, err := f.snapshots.Load(t.Context(), f.stream, "one", 0)
		must(t, err)
		if got.Version == 0 {
			continue
		}
		for e, err := range events {
			must(t, err)
			if e.Version == got.Version && e.Position == got.Position {
				t.Errorf("mismatched snapshot %+v appears to match event %d at %s", s, e.Version, e.Position)
			}
			break
		}
	}
}

func testDelete(t *testing.T, f *fixture) {
	f.appendEvents(t, 0, 3)
	other := f.snapshotAt(t, 2)
	other.Fingerprint = "two"
	f.save(t, f.snapshotAt(t, 3))
	f.save(t, other)
	neighbour := &fixture{events: f.events, snapshots: f.snapshots, stream: eventstore.NewStreamID("snapshottest", "a")}
	neighbour.appendEvents(t, 0, 2)
	neighbour.save(t, neighbour.snapshotAt(t, 1))
	for range 2 { // the second call has nothing to delete
		must(t, f.snapshots.Delete(t.Context(), f.stream))
		f.wantLoad(t, "one", 0, 1, 3)
		f.wantLoad(t, "two", 0, 1, 3)
	}
	neighbour.wantLoad(t, "one", 1, 1, 2)
}

func testDeleteCategory(t *testing.T, f *fixture) {
	const streams = 1200 // more than one batch of deletes in any store
	// These categories sort next to the deleted one under various collations.
	var others []*fixture
	for _, category := range []string{"snapshottes", "snapshottest0", "snapshottest.", "snapshottest_", "Snapshottest", "t"} {
		other := &fixture{events: f.events, snapshots: f.snapshots, stream: eventstore.NewStreamID(category, "a")}
		other.appendEvents(t, 0, 1)
		other.save(t, other.snapshotAt(t, 1))
		others = append(others, other)
	}
	f.appendEvents(t, 0, 3)
	for v := range eventstore.Version(3) {
		f.save(t, f.snapshotAt(t, v+1)) // two are retained
	}
	for i := range streams - 2 {
		many := f.snapshotAt(t, 1)
		many.Stream.ID = fmt.Sprint("many-", i)
		f.save(t, many)
	}
	for _, want := range []int64{streams, 0} {
		if n, err := f.snapshots.DeleteCategory(t.Context(), "snapshottest"); err != nil || n != want {
			t.Errorf("DeleteCategory = %d, %v, want %d", n, err, want)
		}
	}
	f.wantLoad(t, "one", 0, 1, 3)
	for _, other := range others {
		other.wantLoad(t, "one", 1, 1, 1)
	}
	if _, err := f.snapshots.DeleteCategory(t.Context(), ""); err == nil {
		t.Error("DeleteCategory accepted an empty category")
	}
	cancelled, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := f.snapshots.DeleteCategory(cancelled, "t"); err == nil {
		t.Error("DeleteCategory ignored a cancelled context")
	}
}

func testInvalid(t *testing.T, f *fixture) {
	if _, _, err := f.snapshots.Load(t.Context(), eventstore.StreamID{}, "one", 0); err == nil {
		t.Error("Load accepted an empty stream ID")
	}
	cancelled, cancel := context.WithCancel(t.Context())
	cancel()
	f.appendEvents(t, 0, 1)
	if err := f.snapshots.Save(cancelled, f.snapshotAt(t, 1), 2); err == nil {
		t.Error("Save ignored a cancelled context")
	}
	if _, _, err := f.snapshots.Load(cancelled, f.stream, "one", 0); err == nil {
		t.Error("Load ignored a cancelled context")
	}
	f.wantLoad(t, "one", 0, 1, 1)
}
