package archtest

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// unwanted lists the texts that no file may contain. Each pattern is split into two literals, so that this file does
// not match it.
var unwanted = []struct {
	literal string // a substring of every match, which is much faster to search for than the pattern
	pattern *regexp.Regexp
	why     string
}{
	{"/wo", regexp.MustCompile(`/wo` + `rk/`), "the path exists on only one machine: use a relative path"},
	{".Sk", regexp.MustCompile(`\b[tb]\.Sk` + `ip(f|Now)?\(`), "a skipped test proves nothing: fail with a message that names the missing prerequisite"},
	{"TOD", regexp.MustCompile(`\bTO` + `DO\b`), "finish the work, or open an issue"},
	{"FIX", regexp.MustCompile(`\bFIX` + `ME\b`), "finish the work, or open an issue"},
}

// permitted maps a file to the literal of the one unwanted text that it may contain.
var permitted = map[string]string{
	"integration/pgbouncer/server_test.go": ".Sk", // Debian 12 has no PgBouncer with prepared statements
}

// isTextFile reports whether path is a source, documentation or configuration file. Data files are not checked.
func isTextFile(path string) bool {
	switch filepath.Ext(path) {
	case ".go", ".md", ".sql", ".sh", ".yml", ".yaml", ".mod":
		return true
	}
	switch filepath.Base(path) {
	case "Makefile", "run", ".gitignore", ".gitattributes":
		return true
	}
	return false
}

func TestFilesHaveNoUnwantedText(t *testing.T) {
	t.Parallel()
	seen := 0
	err := filepath.WalkDir(root(t), func(path string, e fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if e.IsDir() {
			if name := e.Name(); name == ".git" || name == "testdata" || name == "node_modules" {
				return filepath.SkipDir
			}
			return nil
		}
		if !isTextFile(path) {
			return nil
		}
		text, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		seen++
		rel, err := filepath.Rel(root(t), path)
		if err != nil {
			return err
		}
		for _, fault := range checkFile(filepath.ToSlash(rel), text) {
			t.Error(fault)
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	if seen < 20 {
		t.Errorf("only %d files were read", seen)
	}
}

// checkFile returns a message for each unwanted text in a file.
func checkFile(path string, text []byte) []string {
	var faults []string
	for i, line := range strings.Split(string(text), "\n") {
		for _, u := range unwanted {
			if !strings.Contains(line, u.literal) || permitted[path] == u.literal {
				continue
			}
			if m := u.pattern.FindString(line); m != "" {
				faults = append(faults, fmt.Sprintf("%s:%d: %q: %s", path, i+1, m, u.why))
			}
		}
	}
	return faults
}

func TestCheckFileFindsFaults(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		path string
		text []byte
		want int
	}{
		{"a/b.go", []byte("// see /wo" + "rk/notes\n"), 1},
		{"a/b_test.go", []byte("\tt.Sk" + "ipf(\"later\")\n"), 1},
		{"a/b.go", []byte("// TO" + "DO: later\n"), 1},
		{"a/b.go", []byte("FOR UPDATE SKIP LOCKED; network/x; Todo\n"), 0},
	} {
		if got := checkFile(c.path, c.text); len(got) != c.want {
			t.Errorf("%s: %d faults, want %d: %q", c.path, len(got), c.want, got)
		}
	}
}
