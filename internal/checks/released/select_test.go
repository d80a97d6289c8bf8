package released

import (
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
	lawsDir     = "internal/checks/laws"
	e2eDir      = "internal/checks/e2e"
	testkitDir  = "internal/testkit"
)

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
	tests []string // those that must report a result

	src   *source        // nil if the directory is taken whole
	roots []*declaration // the tests, and what must only compile
	setup []*declaration
}

var exampleOrRegion = regexp.MustCompile(`(?m)^(func Example|\t*// region )`)

// extract returns a selection without any test.
func extract(t *testing.T, commit string) *selection {
	t.Helper()
	s := &selection{commit: commit, dir: t.TempDir(), leftOut: map[reason][]string{}}
	check(t, release.Extract(t.Context(), repository(t), commit, s.dir))
	return s
}

func selectTests(t *testing.T, commit string) *selection {
	t.Helper()
	s := extract(t, commit)
	dirs := map[string]bool{}
	for _, name := range listFiles(t, s.dir) {
		if strings.HasSuffix(name, "_test.go") && !hasElement(name, "testdata") &&
			(within(name, examplesDir) || s.testsBehaviour(path.Dir(name)) || exampleOrRegion.Match(readFile(t, filepath.Join(s.dir, name)))) {
			dirs[path.Dir(name)] = true
		}
	}
	for _, dir := range slices.Sorted(maps.Keys(dirs)) {
		s.add(t, dir)
	}
	return s
}

// testsBehaviour reports whether all tests of a directory are wanted, and not only those that the manual shows.
func (s *selection) testsBehaviour(dir string) bool {
	top, _, _ := strings.Cut(dir, "/")
	return s.commit == release.Commit &&
		(dir == lawsDir || dir == e2eDir || slices.Contains([]string{"saga", "aggregate", "projection"}, top) && !hasElement(dir, "internal"))
}

func (s *selection) add(t *testing.T, dir string) {
	t.Helper()
	src := parseTests(t, filepath.Join(s.dir, dir))
	if within(dir, examplesDir) {
		s.addExample(dir, src)
	} else {
		s.addPublicPart(dir, src)
	}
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
	part := suite{dir: dir, src: src}
	all, lacksSetup := s.testsBehaviour(dir), false
	for _, d := range declarationsOf(src.files) {
		isTest := slices.Contains(src.tests, d)
		if wanted := d.isQuoted() || all && d.isSetup(); isTest || !wanted {
			continue
		}
		switch _, found := s.obstacle(dir, d); {
		case !d.isSetup() && !found:
			part.roots = append(part.roots, d) // quoted code that no test calls must still compile
		case d.isSetup() && found:
			lacksSetup = true
		case d.isSetup():
			part.setup = append(part.setup, d)
		}
	}
	for _, test := range src.tests {
		if !all && dir != guidesDir && !test.isExample() && !slices.ContainsFunc(reach(test), (*declaration).isQuoted) {
			continue // a test of the library, and not of what the manual shows
		}
		if why, found := s.obstacle(dir, test); found {
			s.leaveOut(why, dir, test.name())
		} else if lacksSetup && slices.ContainsFunc(reach(test), (*declaration).startsChild) {
			s.leaveOut(childNeedsInternals, dir, test.name())
		} else {
			part.roots = append(part.roots, test)
		}
	}
	if len(part.roots) > 0 {
		s.suites = append(s.suites, part.with(part.roots))
	}
}

// with returns the suite with other roots.
func (s suite) with(roots []*declaration) suite {
	s.roots = roots
	s.tests = runnable(slices.DeleteFunc(slices.Clone(roots), func(d *declaration) bool { return !slices.Contains(s.src.tests, d) }))
	return s
}

// dropRepeats leaves out the tests that later has too. A suite that loses all of them costs no link. A test of the guides
// that reads files never counts as a repeat, because it follows the pages of its release.
func (s *selection) dropRepeats(later *selection) {
	var kept []suite
	for _, own := range s.suites {
		i := slices.IndexFunc(later.suites, func(other suite) bool { return other.dir == own.dir })
		if own.src == nil || i < 0 {
			kept = append(kept, own)
			continue
		}
		runsLater := map[fingerprint]bool{}
		for _, d := range later.suites[i].roots {
			runsLater[later.suites[i].src.fingerprint(d)] = true
		}
		var repeats, others []*declaration
		for _, d := range own.roots {
			if runsLater[own.src.fingerprint(d)] && (own.dir != guidesDir || !slices.ContainsFunc(reach(d), (*declaration).usesFiles)) {
				repeats = append(repeats, d)
			} else {
				others = append(others, d)
			}
		}
		s.leaveOut(sameInNewRelease, own.dir, own.with(repeats).tests...)
		if len(others) > 0 {
			kept = append(kept, own.with(others))
		}
	}
	s.suites = kept
}

func (d *declaration) usesFiles() bool {
	return slices.ContainsFunc(d.imports, func(pkg string) bool { return within(pkg, "os") || pkg == "path/filepath" })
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
