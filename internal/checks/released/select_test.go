package released

import (
	"bytes"
	"maps"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/daybook-go/daybook/internal/checks/release"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// These are directories of the releases. The working tree need not have them.
const (
	examplesDir = "examples"
	pagesDir    = "docs"
	guidesDir   = "internal/checks/docs"
	testkitDir  = "internal/testkit"
)

// reason says why a test is left out.
type reason string

const (
	needsInternals   reason = "they use internal packages or unexported names"
	inOtherModule    reason = "they belong to another module, whose tests need other servers"
	withoutLibrary   reason = "they use no package of the library, like the checks of links"
	needsRepository  reason = "they check go.mod and cmd/dev of a whole repository"
	sweepsCrashes    reason = "they repeat an import for many crashes; DAYBOOK_TEST_SCALE=0.1 runs them"
	sameInNewRelease reason = "a later release has the same code, which runs"
)

// repositoryTest runs `go mod tidy -diff`, which no mix of two versions can pass. The applications that it copies run
// with their own tests.
const repositoryTest = "TestReferenceApplications"

// selection is what the check takes from one release.
type selection struct {
	commit  string
	dir     string // has all files of the release
	suites  []suite
	leftOut map[reason][]string
}

// suite is the selected tests of one directory.
type suite struct {
	dir   string
	tests []string          // those that must report a result
	files map[string][]byte // nil if the directory is taken whole
}

var exampleOrRegion = regexp.MustCompile(`(?m)^(func Example|\t*// region )`)

func selectTests(t *testing.T, commit string) *selection {
	t.Helper()
	s := &selection{commit: commit, dir: t.TempDir(), leftOut: map[reason][]string{}}
	check(t, release.Extract(t.Context(), repository(t), commit, s.dir))
	dirs := map[string]bool{}
	for _, name := range listFiles(t, s.dir) {
		if strings.HasSuffix(name, "_test.go") && !hasElement(name, "testdata") &&
			(within(name, examplesDir) || exampleOrRegion.Match(readFile(t, filepath.Join(s.dir, name)))) {
			dirs[path.Dir(name)] = true
		}
	}
	for _, dir := range slices.Sorted(maps.Keys(dirs)) {
		src := parseTests(t, filepath.Join(s.dir, dir))
		if within(dir, examplesDir) {
			s.addExample(dir, src)
		} else {
			s.addPublicPart(dir, src)
		}
	}
	return s
}

func (s *selection) addExample(dir string, src *source) {
	whole := suite{dir: dir}
	for _, test := range runnable(src.tests) {
		if strings.HasPrefix(test, "TestKill") && testscale.Factor() < 0.1 {
			s.leaveOut(sweepsCrashes, dir, test)
		} else {
			whole.tests = append(whole.tests, test)
		}
	}
	s.suites = append(s.suites, whole)
}

func (s *selection) addPublicPart(dir string, src *source) {
	var tests []*declaration
	for _, test := range src.tests {
		if dir != guidesDir && !test.isExample() && !slices.ContainsFunc(reach(test), (*declaration).isQuoted) {
			continue // a test of the library, and not of what the manual shows
		}
		if why, found := s.obstacle(dir, test); found {
			s.leaveOut(why, dir, test.name())
		} else {
			tests = append(tests, test)
		}
	}
	// Quoted code that no test calls must still compile.
	roots := slices.Clone(tests)
	for _, f := range src.files {
		for _, d := range f.declarations {
			if !d.isQuoted() || slices.Contains(src.tests, d) {
				continue
			}
			if _, found := s.obstacle(dir, d); !found {
				roots = append(roots, d)
			}
		}
	}
	if len(roots) > 0 {
		s.suites = append(s.suites, suite{dir: dir, tests: runnable(tests), files: src.only(roots)})
	}
}

// obstacle returns the reason to leave a declaration out, if there is one.
func (s *selection) obstacle(dir string, d *declaration) (why reason, found bool) {
	var packages []string
	for _, needed := range reach(d) {
		for _, imported := range needed.imports {
			if within(imported, module) {
				packages = append(packages, imported)
			}
		}
	}
	top, _, _ := strings.Cut(dir, "/")
	insideLibrary := dir != guidesDir && !strings.HasSuffix(d.file.syntax.Name.Name, "_test")
	switch {
	case top != "." && exists(filepath.Join(s.dir, top, "go.mod")):
		return inOtherModule, true
	case insideLibrary || slices.ContainsFunc(packages, isInternal):
		return needsInternals, true
	case len(packages) == 0:
		return withoutLibrary, true
	case d.name() == repositoryTest:
		return needsRepository, true
	}
	return "", false
}

// isInternal reports whether a package is an internal part of the library, and not a fixture.
func isInternal(pkg string) bool {
	return hasElement(pkg, "internal") && !within(pkg, module+"/"+testkitDir)
}

// dropRepeats leaves out the suites that later has too, each of which would cost a link. The guides never count as
// repeats, because they read the pages of their release.
func (s *selection) dropRepeats(later *selection) {
	var kept []suite
	for _, own := range s.suites {
		if own.files != nil && own.dir != guidesDir && slices.ContainsFunc(later.suites, own.hasSameFiles) {
			s.leaveOut(sameInNewRelease, own.dir, own.tests...)
		} else {
			kept = append(kept, own)
		}
	}
	s.suites = kept
}

func (s suite) hasSameFiles(other suite) bool {
	return s.dir == other.dir && maps.EqualFunc(s.files, other.files, bytes.Equal)
}

func (s *selection) leaveOut(why reason, dir string, tests ...string) {
	for _, test := range tests {
		s.leftOut[why] = append(s.leftOut[why], dir+" "+test)
	}
}

func runnable(tests []*declaration) []string {
	var names []string
	for _, test := range tests {
		if test.runs() {
			names = append(names, test.name())
		}
	}
	return names
}
