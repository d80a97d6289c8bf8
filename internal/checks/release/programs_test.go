package release_test

import (
	"errors"
	"flag"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/daybook-go/daybook/internal/checks/release"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

var programsDir = flag.String("programs.dir", "", "a new `directory` in which TestDocumentedProgramsCompile leaves its module")

// documented lists what a release shows to its users as whole programs, and the test that follows its tutorial.
var documented = []string{
	"examples", "docs/tutorial",
	"internal/checks/docs/markdown_test.go", "internal/checks/docs/tutorial_test.go", "internal/checks/docs/tutorial_shop_test.go",
}

// The examples of the latest release compile with their tests, its quickstart runs, and its tutorial has no type error.
func TestDocumentedProgramsCompile(t *testing.T) {
	t.Parallel()
	dir := *programsDir
	if dir == "" {
		dir = t.TempDir()
	}
	upgradePrograms(t, dir)
	output(t, goCommand(t, dir, "list", "-export", "-test", "./examples/..."))
	wantPassed(t, dir, "./examples/quickstart", "TestQuickstart")
	wantPassed(t, dir, "./internal/checks/docs", "TestTutorialTypes")
}

// The examples and the tutorial of the latest release pass the tests of that release.
func TestDocumentedProgramsPass(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	dir := t.TempDir()
	upgradePrograms(t, dir)
	t.Run("tutorial", func(t *testing.T) { wantPassed(t, dir, "./internal/checks/docs", "TestTutorial") })
	t.Run("examples", func(t *testing.T) {
		t.Log(output(t, goCommand(t, dir, "test", "-count=1", "-vet=off", "-timeout=90m", "./examples/...")))
	})
}

// upgradePrograms fills dir with the library and the CLI of the working tree, and with the documented programs of the
// latest release. It then takes the steps of the changelog.
func upgradePrograms(t *testing.T, dir string) {
	t.Helper()
	copyLibrary(t, dir)
	archive := filepath.Join(t.TempDir(), "programs.tar")
	output(t, exec.CommandContext(t.Context(), "git", append([]string{"-C", root, "archive", "-o", archive, release.Commit}, documented...)...))
	output(t, exec.CommandContext(t.Context(), "tar", "-xf", archive, "-C", dir))
	upgrade, err := release.ReadUpgrade(root)
	livetest.Check(t, err)
	livetest.Check(t, takeSteps(t, dir, "testdata/steps", upgrade))
}

// copyLibrary copies the working tree into dir, without its tests and its documented programs. Under -trimpath, the copy
// shares the compiled packages of the working tree.
func copyLibrary(t *testing.T, dir string) {
	t.Helper()
	names := output(t, exec.CommandContext(t.Context(), "git", "-C", root, "ls-files", "-z", "--cached", "--others", "--exclude-standard"))
	for name := range strings.SplitSeq(strings.TrimSuffix(names, "\x00"), "\x00") {
		if strings.HasSuffix(name, "_test.go") || slices.ContainsFunc(documented, func(part string) bool { return strings.HasPrefix(name, part+"/") }) {
			continue
		}
		text, err := os.ReadFile(filepath.Join(root, name))
		if errors.Is(err, fs.ErrNotExist) { // git lists a deleted file until the deletion is staged
			continue
		}
		livetest.Check(t, err)
		writeFile(t, filepath.Join(dir, name), string(text))
	}
}

func writeFile(t *testing.T, name, text string) {
	t.Helper()
	livetest.Check(t, os.MkdirAll(filepath.Dir(name), 0o755))
	livetest.Check(t, os.WriteFile(name, []byte(text), 0o644))
}

// goCommand returns a go command that runs in dir. It and the go commands that it starts share the build cache of
// `make test`.
func goCommand(t *testing.T, dir string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(t.Context(), "go", args...)
	cmd.Dir = dir
	cmd.Env = append(os.Environ(), goFlags())
	return cmd
}

// goFlags returns the variable GOFLAGS with [compilerFlags] and further flags.
func goFlags(further ...string) string {
	return "GOFLAGS='" + strings.Join(slices.Concat(compilerFlags, further), "' '") + "' -buildvcs=false -ldflags=-w"
}

// wantPassed runs one test of the module in dir. That test must exist, and must not be skipped.
func wantPassed(t *testing.T, dir, pkg, test string) {
	t.Helper()
	out := output(t, goCommand(t, dir, "test", "-count=1", "-vet=off", "-timeout=90m", "-v", "-run=^"+test+"$", pkg))
	if !strings.Contains(out, "--- PASS: "+test+" ") {
		t.Errorf("%s has not run in %s:\n%s", test, pkg, out)
	}
}
