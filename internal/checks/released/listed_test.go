package released

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// difference allows one test of one release to fail in one way.
type difference struct {
	commit, dir, test string
	wrongResult       string     // what the release did
	prints            [][]string // for each list, one line of the failure must have all its texts
}

// faults requires that the test has failed as listed.
func (d difference) faults(r run) []error {
	if r.exit == nil {
		return []error{fmt.Errorf("%s no longer differs: remove it from differences_test.go", d.test)}
	}
	var faults []error
	for _, texts := range d.prints {
		if !hasLineWith(r.output[d.test], texts) {
			faults = append(faults, fmt.Errorf("%s differs in another way than listed: no line has %q:\n%s", d.test, texts, r.output[d.test]))
		}
	}
	return faults
}

func hasLineWith(output string, texts []string) bool {
	for line := range strings.Lines(output) {
		if !slices.ContainsFunc(texts, func(text string) bool { return !strings.Contains(line, text) }) {
			return true
		}
	}
	return false
}

// correction replaces one text of the output that a page shows. A difference would not do for the tutorial: it is a
// single test, so its allowed failure would hide all others.
type correction struct {
	commit, page string
	was, now     string
	wrongResult  string
}

func (c correction) apply(t *testing.T, tree string) {
	t.Helper()
	name := filepath.Join(tree, c.page)
	text := string(readFile(t, name))
	if n := strings.Count(text, c.was); n != 1 {
		t.Fatalf("%s has %q %d times, want once: correct differences_test.go", c.page, c.was, n)
	}
	writeFile(t, name, []byte(strings.Replace(text, c.was, c.now, 1)))
	t.Logf("%s must show %q instead of %q. The wrong result was: %s", c.page, c.now, c.was, c.wrongResult)
}
