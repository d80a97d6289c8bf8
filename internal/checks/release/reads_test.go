package release_test

import (
	"compress/gzip"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/daybook-go/daybook/internal/checks/release"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
)

// A release fills two searched views of an aggregate's state, one of them inline, and begins the history files. The
// working tree uses its token, its cursor and its files, and changes its rows.
func TestUpgradeWithSearchAndHistoryFiles(t *testing.T) {
	t.Parallel()
	forReleasesSince(t, release.Fifth, func(t *testing.T, released string) {
		g := newGrocery(t, released)
		s := &stockBook{T: t, dir: t.TempDir(), rows: map[string]stockRow{}}
		first := g.start(released, "first")
		s.label(first, "a1", "Crème brûlée")
		s.label(first, "a2", "Weißbier from Łódź")
		s.label(first, "a3", "O’Brien's cream")
		s.label(first, "a4", "東京都 crackers")
		s.count(first, "a1", 5)
		s.checkExport(first, 1)
		cursor, _, _ := strings.Cut(first.ask("find", "articles", "", "", s.token), "\n")
		first.stop()

		g.migrate(workingTree)
		second := g.start(workingTree, "second")
		if _, rows, _ := strings.Cut(second.ask("find", "articles", "", cursor, s.token), "\n"); rows != s.listing("a3 a4") {
			t.Errorf("the page after the release's cursor has:\n%swant:\n%s", rows, s.listing("a3 a4"))
		}
		s.checkExport(second, 0)
		s.count(second, "a1", 70)
		s.label(second, "a3", "İzmir figs")
		s.label(second, "b1", "CREME fraîche")
		s.checkExport(second, 1)
		s.checkSearches(second, map[string]string{
			"": "a1 a2 a3 a4 b1", "cr": "a1 a4 b1", "crème": "a1 b1", "BRU cr": "a1", "weissb lodz": "a2",
			"izm": "a3", "東京": "a4", "b1": "b1", "brien": "", "rulee": "",
		})

		s.delete(second, "a4")
		s.label(second, "b1", "Sour milk")
		s.checkSearches(second, map[string]string{"": "a1 a2 a3 b1", "cr": "a1", "東京": "", "milk": "b1", "lodz": "a2"})
		s.checkExport(second, 1)
		second.stop()
		for line := range strings.Lines(second.log.String()) {
			if strings.Contains(line, "WARN") && strings.Contains(line, "history files") {
				t.Errorf("an export has warned: %s", line)
			}
		}
	})
}

// stockBook sends commands to grocers, and computes without Daybook what their views and history files must hold.
type stockBook struct {
	*testing.T
	dir   string // of the history files
	token string // of the latest command
	rows  map[string]stockRow
	lines []historyLine
}

type stockRow struct {
	name, labelledAt string
	stock, version   int
}

type historyLine struct {
	Article string `json:"aggregate_id"`
	Version int
	Type    string
	Payload map[string]any
}

func (s *stockBook) label(p *process, id, name string) {
	s.Helper()
	row := s.rows[id]
	row.name = name
	row.labelledAt = time.Date(2026, 3, 1, 12, 0, 0, 123_456_701+len(s.lines), time.UTC).Format(time.RFC3339Nano)
	s.token = p.ask("label", id, name, row.labelledAt)
	s.record(id, row, "article.labelled", map[string]any{"Name": name, "At": row.labelledAt, "Clerk": "ada"}) // Email is personal
}

func (s *stockBook) count(p *process, id string, change int) {
	s.Helper()
	row := s.rows[id]
	row.stock += change
	s.token = p.ask("count", id, strconv.Itoa(change))
	s.record(id, row, "article.counted", map[string]any{"Change": float64(change)})
}

func (s *stockBook) record(id string, row stockRow, eventType string, payload map[string]any) {
	row.version++
	s.rows[id] = row
	s.lines = append(s.lines, historyLine{id, row.version, eventType, payload})
}

func (s *stockBook) delete(p *process, id string) {
	s.Helper()
	p.ask("delete", id)
	delete(s.rows, id)
	s.lines = slices.DeleteFunc(s.lines, func(line historyLine) bool { return line.Article == id })
}

// listing returns the rows of the articles as a grocer prints them.
func (s *stockBook) listing(ids string) (text string) {
	for id := range strings.FieldsSeq(ids) {
		row := s.rows[id]
		text += fmt.Sprintln(id, row.name, row.labelledAt, row.stock)
	}
	return text
}

// checkSearches searches both views for each text of matches, and expects the rows of the listed articles.
func (s *stockBook) checkSearches(p *process, matches map[string]string) {
	s.Helper()
	for text, ids := range matches {
		want := s.listing(ids)
		for _, view := range []string{"articles", "shelf"} {
			var got, cursor, rows string
			for page := 0; page == 0 || cursor != ""; page++ {
				cursor, rows, _ = strings.Cut(p.ask("find", view, text, cursor, s.token), "\n")
				got += rows
			}
			if got != want {
				s.Errorf("the search of %s for %q found:\n%swant:\n%s", view, text, got, want)
			}
		}
	}
}

// checkExport lets p bring the history files up to date, and compares their lines with the commands so far.
func (s *stockBook) checkExport(p *process, wantWritten int) {
	s.Helper()
	if got := p.ask("export", s.dir); got != strconv.Itoa(wantWritten) {
		s.Errorf("the export wrote %s files, want %d", got, wantWritten)
	}
	file, err := os.Open(filepath.Join(s.dir, "000000000000.jsonl.gz"))
	livetest.Check(s, err)
	defer file.Close()
	archive, err := gzip.NewReader(file)
	livetest.Check(s, err)
	archive.Multistream(false) // the format has one member
	all, err := io.ReadAll(archive)
	livetest.Check(s, err)
	var got []historyLine
	for text := range strings.Lines(string(all)) {
		var line historyLine
		livetest.Check(s, json.Unmarshal([]byte(text), &line))
		if line.Type != "daybook.deletion" {
			got = append(got, line)
		}
	}
	if !reflect.DeepEqual(got, s.lines) {
		s.Errorf("the history file has:\n%v\nwant:\n%v", got, s.lines)
	}
}
