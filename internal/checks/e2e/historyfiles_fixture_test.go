package e2e_test

import (
	"bytes"
	"compress/gzip"
	"encoding/json"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
)

const firstHistoryFile = "000000000000.jsonl.gz"

type jotted struct{ Text string }

var jottedType = eventstore.TypeOf[jotted]("jotted")

// watchJotted returns jottedType at its second version, whose upcaster calls see for each stored event.
func watchJotted(see func(text string)) eventstore.AnyEventType {
	type old jotted
	return eventstore.TypeOf[jotted]("jotted", eventstore.Upcast(1, func(e old) (jotted, error) {
		see(e.Text)
		return jotted(e), nil
	}))
}

// lakeSite is a database with a directory for its history files.
type lakeSite struct {
	*tableSite
	dir string
}

func newLakeSite(t *testing.T) *lakeSite {
	s := &lakeSite{newTableSite(t), filepath.Join(t.TempDir(), "lake")}
	return s
}

// program returns a migrated App with the aggregate "thing". It does not run.
func (s *lakeSite) program(types ...eventstore.AnyEventType) *tableRelease {
	s.t.Helper()
	r := &tableRelease{App: daybook.New(s.pool, s.cfg), t: s.t, events: eventstore.NewCatalog(types...)}
	s.t.Cleanup(r.Close)
	registerThings(r.App, "thing", r.events)
	livetest.Check(s.t, r.Migrate(s.t.Context()))
	return r
}

func (s *lakeSite) continueAfter(position int64) {
	livetest.Exec(s.t, s.pool, "SELECT setval('daybook.log_position', $1)", position)
}

func (s *lakeSite) export(r *tableRelease, version, wantWritten int, more ...*eventstore.Catalog) {
	s.t.Helper()
	written, err := r.ExportHistory(s.t.Context(), s.dir, version, more...)
	if err != nil || written != wantWritten {
		s.t.Fatalf("got %d written files and the error %v, want %d and none", written, err, wantWritten)
	}
	s.wantPartials(0)
}

func (s *lakeSite) wantPartials(want int) {
	s.t.Helper()
	if got, _ := filepath.Glob(filepath.Join(s.dir, "*.partial")); len(got) != want {
		s.t.Errorf("got the partial files %q, want %d", got, want)
	}
}

func (s *lakeSite) wantRefusal(r *tableRelease, version int, parts ...string) {
	s.t.Helper()
	wantUntouched(s.t, s.dir, func() {
		_, err := r.ExportHistory(s.t.Context(), s.dir, version)
		apptest.WantError(s.t, err, parts...)
	})
}

// wantUntouched fails if f changes the size or time of anything in dir.
func wantUntouched(t *testing.T, dir string, f func()) {
	t.Helper()
	list := func() map[string]string {
		files := map[string]string{}
		livetest.Check(t, filepath.Walk(dir, func(path string, info fs.FileInfo, err error) error {
			if err == nil {
				files[path] = fmt.Sprint(info.Size(), info.ModTime())
			}
			return err
		}))
		return files
	}
	before := list()
	f()
	if after := list(); !maps.Equal(before, after) {
		t.Errorf("got the files %v, want %v", after, before)
	}
}

// historyLines reads the data files of the directories that match a pattern. It reads only one gzip member of each.
func historyLines(t *testing.T, dirs string) (lines []string) {
	t.Helper()
	paths, _ := filepath.Glob(filepath.Join(dirs, "*.jsonl.gz"))
	if len(paths) == 0 {
		t.Fatal("got no data file")
	}
	for _, path := range paths {
		data, err := os.ReadFile(path)
		livetest.Check(t, err)
		z, err := gzip.NewReader(bytes.NewReader(data))
		livetest.Check(t, err)
		z.Multistream(false)
		text, err := io.ReadAll(z)
		livetest.Check(t, err)
		lines = slices.AppendSeq(lines, strings.Lines(string(text)))
	}
	return lines
}

// wantHistory compares the field Text of each line, or else its reason for having no payload. It skips tombstones.
func wantHistory(t *testing.T, dirs string, want ...string) {
	t.Helper()
	var got []string
	for _, line := range historyLines(t, dirs) {
		var row struct {
			Type, Omitted string
			Payload       jotted
		}
		livetest.Check(t, json.Unmarshal([]byte(line), &row))
		if row.Type != "daybook.deletion" {
			got = append(got, row.Payload.Text+row.Omitted)
		}
	}
	if !slices.Equal(got, want) {
		t.Errorf("got the lines %q, want %q", got, want)
	}
}
