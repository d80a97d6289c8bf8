package operations

import (
	"compress/gzip"
	"encoding/json"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/daybook-go/daybook/internal/testkit/livetest"
)

// historyFiles has a job that exports each shard's history. Its directory is kept across the operations.
var historyFiles = feature{
	name: "history files",
	fill: (*tenant).exportHistoryOnce,
	read: func(t *tenant) {
		t.exportHistoryOnce()
		notes := map[string][]string{} // by stream
		for shard := range t.shops {
			for _, line := range t.historyLines(shard) {
				if (t.deleted || shard != t.shard) && strings.Contains(line, t.mark("")) {
					t.Errorf("%s: the files of shard %s keep a line of %s: %s", t.section, shard, t.name, line)
				}
				var e struct {
					Stream  string `json:"stream_id"`
					Payload struct{ Note string }
				}
				t.must(json.Unmarshal([]byte(line), &e))
				if e.Payload.Note != "" {
					notes[e.Stream] = append(notes[e.Stream], e.Payload.Note)
				}
			}
		}
		for _, id := range accountIDs {
			t.note("lines of "+id, strings.Join(notes[t.stream("account", id).String()], ", "), nil)
		}
	},
}

func (t *tenant) exportHistoryOnce() {
	if t == t.tenants[0] {
		t.exportHistory()
	}
}

// exportHistory runs the job. The files must then have no address, and the rows of the shard's event table.
func (w *world) exportHistory() {
	if _, err := w.process.ExportHistory(w.Context(), w.lake, w.release.version); err != nil {
		w.Fatalf("%s: %v", w.section, err)
	}
	for shard, s := range w.shops {
		lines := w.historyLines(shard)
		if i := slices.IndexFunc(lines, func(line string) bool { return strings.Contains(line, "@example.com") }); i >= 0 {
			w.Errorf("%s: a history file has an address: %s", w.section, lines[i])
		}
		if rows := livetest.QueryColumn[string](w, s.pool, unmatchedLinesSQL, lines); len(rows) > 0 {
			w.Errorf("%s: the history files of shard %q differ from the event table:\n%s", w.section, shard, strings.Join(rows, "\n"))
		}
	}
}

// unmatchedLinesSQL compares the lines $1 with the event table. It leaves out Daybook's own events, which a worker can
// append at any time.
const unmatchedLinesSQL = `
WITH lines AS (SELECT r.* FROM unnest($1::text[]) line, jsonb_populate_record(NULL::readmodels.history, line::jsonb) r)
SELECT 'only in a file: ' || r::text FROM (TABLE lines EXCEPT ALL TABLE readmodels.history) r WHERE type NOT LIKE 'daybook.%'
UNION ALL
SELECT 'only in the table: ' || r::text FROM (TABLE readmodels.history EXCEPT ALL TABLE lines) r WHERE type NOT LIKE 'daybook.%'
LIMIT 5`

// historyLines returns the lines of a shard's files, in the order of the log.
func (w *world) historyLines(shard string) (lines []string) {
	files := w.readFiles(filepath.Join(w.lake, shard))
	for _, name := range slices.Sorted(maps.Keys(files)) {
		if !strings.HasSuffix(name, ".jsonl.gz") {
			continue
		}
		unpacked, err := gzip.NewReader(strings.NewReader(files[name]))
		livetest.Check(w, err)
		text, err := io.ReadAll(unpacked)
		livetest.Check(w, err)
		lines = slices.AppendSeq(lines, strings.Lines(string(text)))
	}
	return lines
}

// readFiles returns the contents of the files below dir, by path.
func (w *world) readFiles(dir string) map[string]string {
	files := map[string]string{}
	livetest.Check(w, filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}
		data, err := os.ReadFile(path)
		files[path] = string(data)
		return err
	}))
	return files
}

// newDirectory is the remedy in the error that refuses the directory of another log.
const newDirectory = "export to an empty directory"

// replaceLake follows an operation that has started a new log. It notes that the job refuses its old directory, and
// gives it a new one.
func (t *tenant) replaceLake(operation string) {
	if before := t.readFiles(t.lake); len(before) > 0 {
		_, err := t.process.ExportHistory(t.Context(), t.lake, t.release.version)
		t.section = operating + "/" + operation
		t.noteRefusal("refusal of the history files", err, newDirectory)
		if !maps.Equal(t.readFiles(t.lake), before) {
			t.Errorf("after %s, the job has changed the files of the old log", operation)
		}
	}
	t.lake = t.TempDir()
}
