package released

import (
	"bytes"
	"errors"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/daybook-go/daybook/internal/checks/release"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// TestChangedLibraryFails changes a copy of the library. Nothing else that the suite links imports the changed package,
// so only that one is compiled again.
func TestChangedLibraryFails(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	const dir = "aggregate/commandhttp"
	s, tree := selectTests(t, release.Commit), copyLibrary(t)
	s.install(t, tree)
	example := s.suites[slices.IndexFunc(s.suites, func(s suite) bool { return s.dir == dir })]
	listed := []difference{{dir: dir, test: "Example", wrongResult: "none, in this trial", prints: [][]string{{"key-missing"}}}}
	wantFault(t, example.faults(t, tree, listed), "Example no longer differs")

	// By default, an endpoint now accepts a request without an idempotency key.
	replaceInLibrary(t, filepath.Join(tree, dir), "KeyRequired KeyRule = iota", "KeyRequired KeyRule = 1 - iota")
	wantFault(t, example.faults(t, tree, nil), "Example fails")
	check(t, errors.Join(example.faults(t, tree, listed)...))

	replaceInLibrary(t, filepath.Join(tree, dir), "NewProblems(", "MakeProblems(")
	wantFault(t, example.faults(t, tree, listed), "undefined: commandhttp.NewProblems")
}

func replaceInLibrary(t *testing.T, dir, from, to string) {
	t.Helper()
	found := false
	for _, name := range listFiles(t, dir) {
		name = filepath.Join(dir, name)
		if text := readFile(t, name); !strings.HasSuffix(name, "_test.go") && bytes.Contains(text, []byte(from)) {
			writeFile(t, name, bytes.ReplaceAll(text, []byte(from), []byte(to)))
			found = true
		}
	}
	if !found {
		t.Fatalf("%s no longer has %q: choose another change", dir, from)
	}
}

func TestOnlyAPassCounts(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	tree := t.TempDir()
	writeFile(t, filepath.Join(tree, "go.mod"), []byte("module example.com/trial\n"))
	writeFile(t, filepath.Join(tree, "trial_test.go"), readFile(t, "testdata/trial/trial_test.go"))
	trial := suite{dir: ".", tests: []string{"TestSkips", "TestFails", "TestExits", "TestAbsent"}}
	faults := trial.faults(t, tree, []difference{{dir: ".", test: "TestFails", wrongResult: "none, in this trial", prints: [][]string{{"apples", "pears"}}}})
	for _, want := range []string{"TestSkips/part was skipped", "TestFails differs in another way", "the end", "TestAbsent did not finish"} {
		wantFault(t, faults, want)
	}
}

func wantFault(t *testing.T, faults []error, want string) {
	t.Helper()
	if err := errors.Join(faults...); err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("got %v, want a fault with %q", err, want)
	}
}
