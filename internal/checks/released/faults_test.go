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
	tree := copyLibrary(t)
	example := installTest(t, tree, dir, "Example_withoutApp")
	listed := []difference{{dir: dir, test: "Example_withoutApp", wrongResult: "none, in this trial", prints: [][]string{{"key-missing"}}}}
	wantFault(t, example.faults(t, tree, listed), "Example_withoutApp no longer differs")

	// By default, an endpoint now accepts a request without an idempotency key.
	replaceInLibrary(t, filepath.Join(tree, dir), "KeyRequired KeyRule = iota", "KeyRequired KeyRule = 1 - iota")
	wantFault(t, example.faults(t, tree, nil), "Example_withoutApp fails")
	check(t, errors.Join(example.faults(t, tree, listed)...))

	replaceInLibrary(t, filepath.Join(tree, dir), "NewProblems(", "MakeProblems(")
	wantFault(t, example.faults(t, tree, listed), "undefined: commandhttp.NewProblems")
}

// Each fault gives an unchanged saga another result, although the library keeps its API and its stored data.
func TestChangedRuleOfSagasFails(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	for _, fault := range []struct {
		changed, from, to string
		dir, test, prints string
	}{
		{ // Of several commands of one name, only one has a reply that is not Late.
			changed: "saga", from: "Late: !awaited", to: "Late: !awaited || s.IsSibling()",
			dir: "saga", test: "TestFlowHearsEachCommandOfOneName", prints: "Late",
		},
		{ // A handler that returns a declared error is presumed to have had no effect.
			changed: "aggregate/bus", from: "case ofCalls.NeedsUndo():", to: "case s.recognized && ofCalls != refusals.Evident: return refusals.NonePresumed; case ofCalls.NeedsUndo():",
			dir: e2eDir, test: "TestRefusedStepIsUndoneIfItMayHaveHadAnEffect", prints: "keyless declared is compensated, and undone: false",
		},
		{ // So is a handler that returns any other error.
			changed: "aggregate/bus", from: "\treturn refusals.Possible\n", to: "\treturn refusals.NonePresumed\n",
			dir: programsDir, test: "TestChargeBeforeARecognizedErrorIsUndone", prints: "the charge was not refunded",
		},
	} {
		t.Run(fault.test, func(t *testing.T) {
			tree := copyLibrary(t)
			catcher := installTest(t, tree, fault.dir, fault.test)
			replaceInLibrary(t, filepath.Join(tree, fault.changed), fault.from, fault.to)
			faults := catcher.faults(t, tree, nil)
			wantFault(t, faults, fault.test+" fails")
			wantFault(t, faults, fault.prints)
		})
	}
}

// installTest installs one of the tests that [TestReleases] selects from the latest release, or the programs of
// [TestProgramsWithEffects], and returns them as a suite.
func installTest(t *testing.T, tree, dir, test string) suite {
	t.Helper()
	if dir == programsDir {
		return installEffects(t, tree)
	}
	s := extract(t, release.Commit)
	s.add(t, dir)
	if len(s.suites) == 0 || !slices.Contains(s.suites[0].tests, test) {
		t.Fatalf("%s %s is not selected: choose another test", dir, test)
	}
	roots := slices.DeleteFunc(s.suites[0].roots, func(d *declaration) bool { return d.name() != test })
	s.suites[0] = s.suites[0].with(roots)
	s.install(t, tree)
	return s.suites[0]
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
