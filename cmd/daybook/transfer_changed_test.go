package main

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/ops/transfer"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// traffic returns a function that appends an event to each of the given streams.
func (s transferStore) traffic() func(names ...string) {
	store := livetest.Store(s.t, s.pool, pgstore.Config{})
	return func(names ...string) {
		for _, name := range names {
			stream, err := eventstore.ParseStreamID(name)
			livetest.Check(s.t, err)
			_, err = store.Append(s.t.Context(), eventstore.To(stream, eventstore.AnyVersion, eventstore.EventData{Type: "t", ContentType: "application/json", Data: []byte("0")}))
			livetest.Check(s.t, err)
		}
	}
}

// versionLines returns the lines of a stream from one version through another. Each payload is the version.
func versionLines(stream string, from, through int) (lines string) {
	for v := from; v <= through; v++ {
		lines += eventLine(stream, "t", fmt.Sprint(v), fmt.Sprintf(`"version":%d`, v))
	}
	return lines
}

func wantLeftOut(t *testing.T, r transfer.ImportResult, imported, skipped int64, want ...string) {
	t.Helper()
	got := mapSlice(r.LeftOut, func(s transfer.LeftOutStream) string { return fmt.Sprint(s.Stream, "/", s.Version) })
	if r.Imported != imported || r.Skipped != skipped || r.LeftOutEvents != r.Events-imported-skipped || !slices.Equal(got, want) {
		t.Errorf("got %+v, want %d imported, %d skipped and %q left out", r, imported, skipped, want)
	}
}

func TestImportLeavesOutChangedStreams(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	const flag = "--leave-out-changed"
	s := newTransferStore(t)
	touch := s.traffic()
	touch("a-early", "a-alike")
	// These lines have neither id nor version, and the first of a-alike equals what traffic has written.
	first := eventLine("a-early", "t", "1") + eventLine("a-early", "t", "2") + eventLine("a-alike", "t", "0") + eventLine("a-alike", "t", "2") +
		versionLines("a-late", 1, 2) + versionLines("a-quiet", 1, 2)
	wantContains(t, s.fail(first, "import", "-"), `line 1: stream "a-early" exists with different events`, flag)
	wantContains(t, s.run(first, "import", "-", flag, "--dry-run"), "3 events of 2 streams", "a-early from version 1", "would import 4 events and skip 1")
	wantLeftOut(t, s.importResult(first, flag), 4, 1, "a-early/1", "a-alike/2")

	touch("a-late")
	wantLeftOut(t, s.importResult(first, flag), 0, 5, "a-early/1", "a-alike/2")
	overlapping := versionLines("a-late", 2, 4) + versionLines("a-quiet", 2, 3) + versionLines("a-new", 1, 1)
	wantLeftOut(t, s.importResult(overlapping, flag), 2, 2, "a-late/3")
	// These lines do not overlap with what traffic has written.
	wantLeftOut(t, s.importResult(versionLines("a-late", 4, 5)+versionLines("a-early", 3, 3)+versionLines("a-quiet", 4, 4), flag, "--run-sagas"), 1, 0, "a-late/4", "a-early/3")
	wantLeftOut(t, s.importResult(versionLines("a-quiet", 5, 5), flag), 1, 0)
	wantContains(t, s.fail(versionLines("a-quiet", 7, 7), "import", "-", flag), "needs version 6 next")
	wantContains(t, s.fail(versionLines("a-early", 1, 1)+versionLines("a-early", 3, 3), "import", "-", flag), "needs version 2 next")

	got := livetest.QueryColumn[string](t, s.pool, `SELECT stream_id || ' ' || string_agg(encode(data, 'escape'), '' ORDER BY version) FROM daybook.events GROUP BY stream_id ORDER BY 1`)
	if want := []string{"a-alike 0", "a-early 0", "a-late 120", "a-new 1", "a-quiet 12345"}; !slices.Equal(got, want) {
		t.Errorf("got streams %q, want %q", got, want)
	}

	var many string
	for i := range 12 {
		touch(fmt.Sprint("b-", i))
		many += versionLines(fmt.Sprint("b-", i), 1, 1)
	}
	wantContains(t, s.run(many, "import", "-", flag), "12 events of 12 streams", "b-9 from version 1\n  and 2 more")
}

func TestImportLeavesOutStreamsThatChangeWhileItWrites(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	file := versionLines("a-1", 1, 1) + versionLines("a-2", 1, 1) + numberedEvents(5000) + versionLines("a-1", 2, 2) + versionLines("a-2", 2, 3)
	run := func(flags ...string) (string, error) {
		s := newTransferStore(t)
		touch, at := s.traffic(), map[string]string{"100% checking": "a-1", "importing": "a-2"}
		return s.execute(t.Context(), strings.NewReader(file), writerFunc(func(p []byte) (int, error) {
			for progress, stream := range at {
				if strings.Contains(string(p), progress) {
					delete(at, progress)
					touch(stream)
				}
			}
			return len(p), nil
		}), append([]string{"import", "-"}, flags...)...)
	}
	out, err := run("--leave-out-changed")
	livetest.Check(t, err)
	wantContains(t, out, "4 events of 2 streams", "a-1 from version 1", "a-2 from version 2", "Imported 5001 events", "skipped 0")
	_, err = run()
	wantContains(t, fmt.Sprint(err), `"a-1"`, "--leave-out-changed")
}
