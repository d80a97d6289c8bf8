package docs

import (
	"maps"
	"regexp"
	"slices"
	"strings"
	"testing"
)

const findingsPage, findingsNote = "docs/reference/findings.md", "docs/adr/findings.md"

var quotedCode = regexp.MustCompile("`([a-z]+(?:-[a-z]+)+)`")

// findingRows returns the cells of each table row between a heading of a page and the next heading.
func findingRows(t *testing.T, page, heading string) (rows [][]string) {
	_, section, _ := strings.Cut(read(t, page), "# "+heading+"\n")
	section, _, _ = strings.Cut(section, "\n#")
	for line := range strings.Lines(section) {
		if strings.HasPrefix(line, "|") {
			rows = append(rows, strings.Split(strings.TrimSpace(line), "|")[1:])
		}
	}
	if len(rows) < 3 {
		t.Fatalf("%s has no table under %q", page, heading)
	}
	return rows[2:]
}

func codesIn(cell string) (codes []string) {
	for _, m := range quotedCode.FindAllStringSubmatch(cell, -1) {
		codes = append(codes, m[1])
	}
	return codes
}

func documentedCodes(t *testing.T) (codes []string) {
	for _, heading := range []string{"Codes at start", "Incidents", "Codes of audits", "Codes that are only logged"} {
		for _, row := range findingRows(t, findingsPage, heading) {
			codes = append(codes, codesIn(row[0])...)
		}
	}
	return codes
}

func TestEveryFindingIsDocumented(t *testing.T) {
	t.Parallel()
	code, listed, seen := regexp.MustCompile(`\bCode: +"([a-z]+(?:-[a-z]+)+)"`), documentedCodes(t), 0
	var source strings.Builder
	for _, name := range files(t, ".go") {
		if strings.HasSuffix(name, "_test.go") {
			continue
		}
		text := read(t, name)
		if source.WriteString(text); !strings.Contains(text, "Finding") {
			continue
		}
		for _, m := range code.FindAllStringSubmatch(text, -1) {
			if seen++; !slices.Contains(listed, m[1]) {
				t.Errorf("%s: the code %s is not in %s", name, m[1], findingsPage)
			}
		}
	}
	if seen == 0 {
		t.Error("no finding code was found in the source: update this test's regular expression")
	}
	for _, code := range listed {
		prefix, _, _ := strings.Cut(code, "-") // some codes end with a kind of name
		if !strings.Contains(source.String(), `"`+code+`"`) && !strings.Contains(source.String(), `"`+prefix+`-" +`) {
			t.Errorf("%s: nothing reports the code %s", findingsPage, code)
		}
	}
}

func TestEveryFindingHasOneClass(t *testing.T) {
	t.Parallel()
	classes := map[string]int{}
	add := func(cell string) {
		for _, code := range codesIn(cell) {
			classes[code]++
		}
	}
	var stopAStart []string
	for _, row := range slices.Concat(findingRows(t, findingsPage, "Codes at start"), findingRows(t, findingsPage, "Incidents")) {
		stopAStart = append(stopAStart, codesIn(row[0])...)
	}
	for _, row := range findingRows(t, findingsNote, "Stopped before harm") {
		add(row[0])
		if strings.TrimSpace(row[1]) == "" || !strings.Contains(row[2], "`Test") {
			t.Errorf("%s: say what is stopped, and name the test", row[0])
		}
		for _, code := range codesIn(row[0]) {
			if !slices.Contains(stopAStart, code) {
				t.Errorf("%s is said to stop something, but is only audited or logged", code)
			}
		}
	}
	for _, row := range findingRows(t, findingsNote, "No library can prevent") {
		if add(row[0]); strings.TrimSpace(row[1]) == "" {
			t.Errorf("%s: give the reason", row[0])
		}
	}
	for _, code := range documentedCodes(t) {
		if classes[code] != 1 {
			t.Errorf("%s has %d classes in %s, want one", code, classes[code], findingsNote)
		}
		delete(classes, code)
	}
	if len(classes) > 0 {
		t.Errorf("%q have a class, but are no codes", slices.Sorted(maps.Keys(classes)))
	}
}
