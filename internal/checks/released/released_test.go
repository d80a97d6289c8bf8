package released

import (
	"errors"
	"flag"
	"maps"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/daybook-go/daybook/internal/checks/release"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// commits are the releases whose tests run, the latest first.
var commits = []string{release.Commit, release.Fifth, release.Fourth}

var onlyTests = flag.String("released.run", "", "compile each suite, but run only the tests whose names match this `regexp`")

// programsDir is where testdata/programs is installed.
const programsDir = "programs"

func TestReleases(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	output(t, repository(t), "go", "mod", "download") // some tests build without a proxy
	var selections []*selection
	for _, commit := range commits {
		s := selectTests(t, commit)
		s.wantEveryKind(t)
		for _, later := range selections {
			s.dropRepeats(later)
		}
		selections = append(selections, s)
		t.Run(commit, s.run)
	}
	wantDifferencesRun(t, selections)
}

func (s *selection) run(t *testing.T) {
	t.Parallel()
	s.report(t)
	only, err := regexp.Compile(*onlyTests)
	check(t, err)
	tree := copyLibrary(t)
	s.install(t, tree)
	for _, c := range corrections {
		if c.commit == s.commit {
			c.apply(t, tree)
		}
	}
	t.Run("examples", func(t *testing.T) { // some have no tests
		check(t, compile(t, tree, "list", "-export", "./"+examplesDir+"/..."))
	})
	for _, suite := range s.suites {
		t.Run(suite.name(), func(t *testing.T) {
			t.Parallel()
			suite.tests = slices.DeleteFunc(slices.Clone(suite.tests), func(test string) bool { return !only.MatchString(test) })
			check(t, errors.Join(suite.faults(t, tree, differencesOf(s.commit))...))
		})
	}
}

// name returns the name of the suite's subtest. It has no slash, at which -run would split it.
func (s suite) name() string {
	if s.dir == "." {
		return path.Base(module)
	}
	return strings.ReplaceAll(s.dir, "/", ".")
}

func (s *selection) report(t *testing.T) {
	count := 0
	for _, suite := range s.suites {
		count += len(suite.tests)
		if s.testsBehaviour(suite.dir) {
			t.Logf("%s: %d of %d tests are selected", suite.dir, len(suite.tests), len(runnable(suite.src.tests)))
		}
	}
	t.Logf("%d tests in %d packages are selected", count, len(s.suites))
	for _, why := range slices.Sorted(maps.Keys(s.leftOut)) {
		t.Logf("%d left out, because %s:\n%s", len(s.leftOut[why]), why, strings.Join(s.leftOut[why], "\n"))
	}
}

// wantEveryKind fails if a rule of the selection finds nothing, as in a release with another layout.
func (s *selection) wantEveryKind(t *testing.T) {
	t.Helper()
	type kind struct{ dir, prefix string }
	kinds := []kind{{examplesDir, "Test"}, {guidesDir, "TestTutorial"}, {guidesDir, "TestSagaGuide"}, {".", "Example"}, {"internal", "TestWindowsGuide"}}
	if s.commit == release.Commit {
		kinds = append(kinds, kind{lawsDir, "Test"}, kind{e2eDir, "Test"}, kind{"saga", "Test"}, kind{"aggregate", "Test"}, kind{"projection", "Test"})
	}
	for _, kind := range kinds {
		if !slices.ContainsFunc(s.suites, func(suite suite) bool {
			return within(suite.dir, kind.dir) &&
				slices.ContainsFunc(suite.tests, func(test string) bool { return strings.HasPrefix(test, kind.prefix) })
		}) {
			t.Errorf("%s: no %s* is selected in %s: adapt the rules in select_test.go", s.commit, kind.prefix, kind.dir)
		}
	}
}

// wantDifferencesRun fails for an entry that no run would check.
func wantDifferencesRun(t *testing.T, selections []*selection) {
	t.Helper()
	suites := map[string][]suite{release.Fourth: {programs(t, "testdata/programs")}}
	for _, s := range selections {
		suites[s.commit] = append(suites[s.commit], s.suites...)
	}
	for _, c := range corrections {
		if !slices.Contains(commits, c.commit) {
			t.Errorf("%s of %s does not run: remove it from differences_test.go", c.page, c.commit)
		}
	}
	for _, d := range differences {
		if !slices.ContainsFunc(suites[d.commit], func(s suite) bool { return s.dir == d.dir && slices.Contains(s.tests, d.test) }) {
			t.Errorf("%s %s of %s does not run: remove it from differences_test.go", d.dir, d.test, d.commit)
		}
		if d.wrongResult == "" || len(d.prints) == 0 {
			t.Errorf("the difference of %s needs the wrong result, and what the test prints now", d.test)
		}
	}
}

func differencesOf(commit string) []difference {
	return slices.DeleteFunc(slices.Clone(differences), func(d difference) bool { return d.commit != commit })
}

func TestPrograms(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	t.Run(release.Fourth, func(t *testing.T) {
		t.Parallel()
		tree := t.TempDir()
		check(t, release.Extract(t.Context(), repository(t), release.Fourth, tree))
		runPrograms(t, tree, nil, release.Unoptimized)
	})
	t.Run("today", func(t *testing.T) {
		t.Parallel()
		tree := copyLibrary(t)
		check(t, os.CopyFS(filepath.Join(tree, programsDir), os.DirFS("testdata/today")))
		runPrograms(t, tree, differencesOf(release.Fourth))
	})
}

// The programs of testdata/effects pin rules that no test of their release does.
func TestProgramsWithEffects(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	t.Run(release.Commit, func(t *testing.T) {
		t.Parallel()
		tree := extract(t, release.Commit).dir
		check(t, errors.Join(installEffects(t, tree).faults(t, tree, nil, release.Unoptimized)...))
	})
	t.Run("today", func(t *testing.T) {
		t.Parallel()
		tree := copyLibrary(t)
		check(t, errors.Join(installEffects(t, tree).faults(t, tree, nil)...))
	})
}

func installEffects(t *testing.T, tree string) suite {
	t.Helper()
	dir := filepath.Join(tree, programsDir)
	check(t, os.CopyFS(dir, os.DirFS("testdata/effects")))
	return programs(t, dir)
}

func programs(t *testing.T, dir string) suite {
	t.Helper()
	tests := runnable(parseTests(t, dir).tests)
	if len(tests) == 0 {
		t.Fatalf("%s has no tests", dir)
	}
	return suite{dir: programsDir, tests: tests}
}

// runPrograms runs the programs with the library and the CLI of tree.
func runPrograms(t *testing.T, tree string, listed []difference, buildFlags ...string) {
	t.Helper()
	dir := filepath.Join(tree, programsDir)
	check(t, os.CopyFS(dir, os.DirFS("testdata/programs")))
	check(t, compile(t, tree, "build", slices.Concat(buildFlags, []string{"-o", dir, "./cmd/daybook"})...))
	check(t, errors.Join(programs(t, dir).faults(t, tree, listed, buildFlags...)...))
}
