package archtest

import (
	"cmp"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"
	"testing"
)

const (
	// advisedFileLines counts source lines, including comments.
	advisedFileLines = 400
	reportedPackages = 10
)

// Size is no fault, so this test only prints a report. Run it with -v.
func TestPackageSizes(t *testing.T) {
	t.Parallel()
	report := reportSizes(readSources(t))
	if len(report) < reportedPackages {
		t.Errorf("the report has %d lines, want at least %d", len(report), reportedPackages)
	}
	t.Log("\n" + strings.Join(report, "\n"))
}

// reportSizes lists the largest packages, and then the files that are longer than advised.
func reportSizes(files sources) []string {
	sizes := map[string]int{}
	var longFiles []string
	for _, name := range slices.Sorted(maps.Keys(files)) {
		if path.Ext(name) != ".go" {
			continue
		}
		lines := strings.Count(files[name], "\n")
		sizes[path.Dir(name)] += lines
		if lines > advisedFileLines {
			longFiles = append(longFiles, fmt.Sprintf("%s has %d lines: split it if it has several topics", name, lines))
		}
	}
	largest := slices.SortedFunc(maps.Keys(sizes), func(a, b string) int {
		return cmp.Or(cmp.Compare(sizes[b], sizes[a]), cmp.Compare(a, b))
	})
	var report []string
	for _, pkg := range largest[:min(len(largest), reportedPackages)] {
		report = append(report, fmt.Sprintf("package %s has %d source lines", pkg, sizes[pkg]))
	}
	return append(report, longFiles...)
}

func TestSizeReportListsLargestFirst(t *testing.T) {
	t.Parallel()
	files := sources{
		"a/full.go": strings.Repeat("\n", advisedFileLines),
		"a/d.sql":   strings.Repeat("\n", 1000),
		"b/long.go": strings.Repeat("\n", advisedFileLines+1),
		"b/more.go": "\n",
	}
	want := []string{
		"package b has 402 source lines",
		"package a has 400 source lines",
		"b/long.go has 401 lines: split it if it has several topics",
	}
	if got := reportSizes(files); !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
