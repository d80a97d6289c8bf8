package release_test

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/daybook-go/daybook/internal/checks/release"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
)

// quotePrefix begins the first line of a step. The rest of that line quotes the upgrade in the changelog.
const quotePrefix = "# Changelog: "

// takeSteps applies the files of the directory steps to the documented programs in dir, in the order of their names. A
// step is a patch, or a script for `sed -E` that runs on all Go files and pages. It must quote upgrade, and must change
// the programs and nothing else. The result is left in a git index, so that `git diff` in dir prints a further step.
func takeSteps(t *testing.T, dir, steps, upgrade string) error {
	run := func(argv ...string) string {
		cmd := exec.CommandContext(t.Context(), argv[0], argv[1:]...)
		cmd.Dir = dir
		return output(t, cmd)
	}
	run("git", "init", "--quiet")
	stage := func() string {
		run(append([]string{"git", "add", "--"}, documented...)...)
		return run("git", "write-tree")
	}
	steps, err := filepath.Abs(steps)
	livetest.Check(t, err)
	files, err := filepath.Glob(filepath.Join(steps, "*"))
	livetest.Check(t, err)
	before := stage()
	for _, file := range files {
		name := filepath.Base(file)
		text, err := os.ReadFile(file)
		livetest.Check(t, err)
		first, _, _ := strings.Cut(string(text), "\n")
		quote, quoted := strings.CutPrefix(first, quotePrefix)
		if !quoted || strings.TrimSpace(quote) == "" {
			return fmt.Errorf("step %s quotes nothing: begin it with %q and its words in %s", name, quotePrefix, release.Changelog)
		}
		if !strings.Contains(upgrade, quote) {
			return fmt.Errorf("step %s quotes %q, which the upgrade in %s lacks: tell users of the step there", name, quote, release.Changelog)
		}
		switch filepath.Ext(name) {
		case ".patch":
			run("git", "apply", "--index", file) // only the programs are in the index
		case ".sed":
			run(append([]string{"sed", "-E", "-i", "-f", file}, strings.Fields(run("git", "ls-files", "*.go", "*.md"))...)...)
		default:
			return fmt.Errorf("step %s has an unknown kind: end its name with .patch or .sed", name)
		}
		after := stage()
		if after == before {
			return fmt.Errorf("step %s changes no program: correct or delete it", name)
		}
		before = after
	}
	return nil
}

func TestStepsNeedTheChangelog(t *testing.T) {
	t.Parallel()
	const (
		upgrade = "Write `New` for `Old`."
		patch   = "--- a/examples/main.go\n+++ b/examples/main.go\n@@ -1 +1 @@\n-Old()\n+New()\n"
	)
	for _, c := range []struct{ name, step, wantError string }{
		{"listed.sed", quotePrefix + "`New` for `Old`\ns/Old/New/\n", ""},
		{"listed.patch", quotePrefix + "`New` for `Old`\n" + patch, ""},
		{"unlisted.sed", quotePrefix + "`Newer` for `Old`\ns/Old/Newer/\n", "which the upgrade in CHANGELOG.md lacks"},
		{"unquoted.patch", patch, "quotes nothing"},
		{"idle.sed", quotePrefix + "`New` for `Old`\ns/Older/New/\n", "changes no program"},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			dir, steps := t.TempDir(), t.TempDir()
			for _, name := range append([]string{"library.go", "examples/main.go", "docs/tutorial/README.md"}, documented[2:]...) {
				writeFile(t, filepath.Join(dir, name), "Old()\n")
			}
			writeFile(t, filepath.Join(steps, c.name), c.step)
			err := takeSteps(t, dir, steps, upgrade)
			if c.wantError != "" {
				if err == nil || !strings.Contains(err.Error(), c.wantError) {
					t.Errorf("got %v, want an error with %q", err, c.wantError)
				}
				return
			}
			livetest.Check(t, err)
			for name, want := range map[string]string{"examples/main.go": "New()\n", "library.go": "Old()\n"} {
				if got, err := os.ReadFile(filepath.Join(dir, name)); string(got) != want {
					t.Errorf("%s has %q, %v, want %q", name, got, err, want)
				}
			}
		})
	}
}
