package docs

import (
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/daybook-go/daybook/internal/checks/figures"
)

func storedFigures(t *testing.T) figures.Report {
	t.Helper()
	report, err := figures.Load(filepath.Join(root(t), figures.File))
	if err != nil || len(report) == 0 {
		t.Fatalf("got %d figures and the error %v", len(report), err)
	}
	return report
}

func TestFiguresAgreeWithTheirTables(t *testing.T) {
	if *update { // before the parallel tests read the pages
		if err := figures.Publish(root(t)); err != nil {
			t.Fatal(err)
		}
	}
	t.Parallel()
	report := storedFigures(t)
	for _, name := range files(t, ".md") {
		page := read(t, name)
		if marked, listed := generatedTable.MatchString(page), slices.Contains(figures.Pages(), name); marked != listed {
			t.Errorf("%s: has a table of figures: %t, is in figures.Pages: %t; make them agree", name, marked, listed)
		}
		want, err := report.Render(page)
		if err != nil {
			t.Errorf("%s: %v", name, err)
		} else if page != want {
			diff := cmp.Diff(strings.Split(page, "\n"), strings.Split(want, "\n"))
			t.Errorf("%s differs from %s; run this test with -update (-page +stored):\n%s", name, figures.File, diff)
		}
	}
}

var generatedTable = regexp.MustCompile(`(?s)<!-- figures.*?<!-- end figures -->`)

func TestFiguresHaveNoHandWrittenTable(t *testing.T) {
	t.Parallel()
	numberCell := regexp.MustCompile(`(?m)^.*\| [≤≥ ]*\d[\d.,–]* \|.*$`)
	for _, name := range append(figures.Pages(), "bench/README.md") {
		for _, row := range numberCell.FindAllString(generatedTable.ReplaceAllString(read(t, name), ""), -1) {
			t.Errorf("%s: the row %q has a hand-written number; generate it with internal/checks/figures", name, row)
		}
	}
}

func TestFiguresFollowFromTheirRounds(t *testing.T) {
	t.Parallel()
	for _, f := range storedFigures(t) {
		rounds := slices.Sorted(slices.Values(f.Rounds))
		met := f.Measured <= f.Bound
		if f.AtLeast {
			met = f.Measured >= f.Bound
		}
		if len(rounds) == 0 || f.Measured != rounds[len(rounds)/2] || f.OK != met {
			t.Errorf("%v: the median or verdict contradicts the rounds; run `make figures ONLY=%s`", f, f.Path())
		}
	}
}
