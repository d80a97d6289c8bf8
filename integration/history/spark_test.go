//go:build unix

package history

import (
	"compress/gzip"
	"encoding/json"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
)

// The test needs no Spark. It checks what the guide's recipe relies on: its pattern selects exactly the data files, its
// columns are those of a line, and a changed file has another size or time.
func TestSparkRecipeCountsEachEventOnce(t *testing.T) {
	t.Parallel()
	recipe := guideBlock(t, "python", "COLUMNS =")
	pattern := regexp.MustCompile(`FILES = "(.*)"`).FindStringSubmatch(recipe)[1]
	var columns []string
	for column := range strings.SplitSeq(strings.Split(recipe, `"""`)[1], ",") {
		columns = append(columns, strings.Fields(column)[0])
	}
	slices.Sort(columns)

	o := newOffice(t)
	type stamp struct{ size, modified int64 }
	copied, permits := map[string]stamp{}, map[string]int{}
	want := func(n int) {
		t.Helper()
		o.export()
		paths, err := filepath.Glob(filepath.Join(o.dir, pattern))
		livetest.Check(t, err)
		for _, path := range paths {
			info, err := os.Stat(path)
			livetest.Check(t, err)
			if now := (stamp{info.Size(), info.ModTime().UnixMilli()}); copied[path] != now {
				permits[path] = countPermits(t, path, columns)
				copied[path] = now
			}
		}
		got := 0
		for _, count := range permits {
			got += count
		}
		if got != n {
			t.Errorf("the copy has %d permits, want %d", got, n)
		}
	}
	want(0)
	town := apptest.AddTenant(t, o.app, "town")
	o.record(town, "kept", issued{"north", 1})
	want(1)
	o.record(town, "kept", issued{"north", 2})
	o.continueInNextFile()
	o.record(town, "deleted", issued{"north", 3})
	o.continueInNextFile()
	want(3)
	_, err := o.app.DeleteStream(town, eventstore.NewStreamID("permit", "deleted"), "ann", "test")
	livetest.Check(t, err)
	want(2)
}

// countPermits counts the issued permits in a data file, each of whose lines must have the columns.
func countPermits(t *testing.T, path string, columns []string) (n int) {
	t.Helper()
	text, err := gzip.NewReader(strings.NewReader(readFile(t, path)))
	livetest.Check(t, err)
	for lines := json.NewDecoder(text); lines.More(); {
		var line map[string]any
		livetest.Check(t, lines.Decode(&line))
		if got := slices.Sorted(maps.Keys(line)); !slices.Equal(got, columns) {
			t.Fatalf("a line has the columns %v, and the guide %v", got, columns)
		}
		if line["type"] == "permit.issued" {
			n++
		}
	}
	return n
}
