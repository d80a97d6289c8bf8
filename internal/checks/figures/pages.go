package figures

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// File is the report's path from the root of the repository.
const File = "bench/figures.json"

const (
	startMarker = "<!-- figures"
	endOfRows   = "-->\n"
	endMarker   = "<!-- end figures -->"
)

// Pages returns the paths of the pages that have generated tables.
func Pages() []string {
	return []string{"README.md", "docs/reference/benchmarks.md", "bench/results.md"}
}

// Publish rewrites the tables of the repository at root from its report.
func Publish(root string) error {
	report, err := Load(filepath.Join(root, File))
	if err != nil {
		return err
	}
	for _, name := range Pages() {
		file := filepath.Join(root, name)
		page, err := os.ReadFile(file)
		if err != nil {
			return err
		}
		rendered, err := report.Render(string(page))
		if err != nil {
			return fmt.Errorf("figures: publish %s: %w", name, err)
		}
		if err := os.WriteFile(file, []byte(rendered), 0o644); err != nil {
			return err
		}
	}
	return nil
}

// Render returns the page with all its marked tables generated from the report.
func (r Report) Render(page string) (string, error) {
	sections := strings.Split(page, startMarker)
	rows := selection{report: r, named: map[int]bool{}}
	for i := 1; i < len(sections); i++ {
		marked, after, ended := strings.Cut(sections[i], endMarker)
		comment, _, closed := strings.Cut(marked, endOfRows)
		if !ended || !closed {
			return "", fmt.Errorf("table %d is not closed: end its rows with %q, and the table with %q", i, endOfRows, endMarker)
		}
		t, err := rows.table(comment)
		if err != nil {
			return "", fmt.Errorf("table %d: %w", i, err)
		}
		sections[i] = comment + endOfRows + "\n" + t.markdown() + "\n" + endMarker + after
	}
	return strings.Join(sections, startMarker), nil
}

// selection resolves the rows of one page.
type selection struct {
	report Report
	named  map[int]bool // by index in the report
}

func (s selection) table(comment string) (table, error) {
	var t table
	option, lines, _ := strings.Cut(comment, "\n")
	switch option = strings.TrimSpace(option); option {
	case "":
	case "with bounds":
		t.bounds = true
	default:
		return table{}, fmt.Errorf(`unknown option %q: write "with bounds" or nothing`, option)
	}
	for line := range strings.Lines(lines) {
		switch line = strings.TrimSpace(line); line {
		case "missed":
			t.rows = append(t.rows, s.where(func(i int) bool { return !s.report[i].OK })...)
		case "others":
			t.rows = append(t.rows, s.where(func(i int) bool { return !s.named[i] })...)
		default:
			r, err := s.claim(line)
			if err != nil {
				return table{}, fmt.Errorf("row %q: %w", line, err)
			}
			t.rows = append(t.rows, r)
		}
	}
	return t, nil
}

func (s selection) where(wanted func(index int) bool) []row {
	var rows []row
	for i, f := range s.report {
		if wanted(i) {
			rows = append(rows, row{Figure: f})
		}
	}
	return rows
}

// claim resolves a row that names a figure, and keeps later rows from naming it again.
func (s selection) claim(line string) (row, error) {
	entry, rest, _ := strings.Cut(line, " | ")
	figure, label, _ := strings.Cut(rest, " | ")
	name, against, _ := strings.Cut(figure, " @ ")
	matches := func(f Figure) bool {
		return f.Path() == entry && f.Name == name && (against == "" || f.Against == against)
	}
	i := slices.IndexFunc(s.report, matches)
	switch {
	case i < 0:
		return row{}, fmt.Errorf("%s has no such figure: correct the row, or run `make figures ONLY=%s`", File, entry)
	case slices.ContainsFunc(s.report[i+1:], matches):
		return row{}, fmt.Errorf("several figures match: add the baseline, as in %q", name+" @ "+s.report[i].Against)
	case s.named[i]:
		return row{}, fmt.Errorf("the page already shows %q against %s: remove one row", name, s.report[i].Against)
	}
	s.named[i] = true
	return row{Figure: s.report[i], label: label}, nil
}
