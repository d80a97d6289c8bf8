package pgserver

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
)

// minMajor is the oldest PostgreSQL that Daybook runs on.
const minMajor = 15

// Binaries describes one PostgreSQL installation.
type Binaries struct {
	// Dir holds initdb, postgres and pg_ctl.
	Dir string
	// Version is the version that postgres reports, e.g. "15.18".
	Version string
	// Major is the major version, e.g. 15.
	Major int
}

func (b Binaries) path(program string) string { return filepath.Join(b.Dir, program) }

var versionText = regexp.MustCompile(`\(PostgreSQL\) ((\d+)\S*)`)

// FindBinaries returns the installations of version 15 or newer, in order of preference: the one in PATH, the one that
// pg_config names, and then those in standard directories. If there are none, it returns an [*UnavailableError] that
// lists any unusable ones.
func FindBinaries(ctx context.Context) ([]Binaries, error) {
	return pickBinaries(ctx, binaryDirs(ctx), readVersion)
}

// BinariesIn returns the installation whose programs are in dir.
func BinariesIn(ctx context.Context, dir string) (Binaries, error) {
	found, err := pickBinaries(ctx, []string{dir}, readVersion)
	if err != nil {
		return Binaries{}, err
	}
	return found[0], nil
}

func pickBinaries(ctx context.Context, dirs []string, version func(context.Context, string) (string, error)) ([]Binaries, error) {
	var found []Binaries
	var reasons []string
	seen := map[string]bool{}
	for _, dir := range dirs {
		real, err := filepath.EvalSymlinks(dir)
		if err != nil || seen[real] {
			continue
		}
		seen[real] = true
		if !hasPrograms(dir) {
			continue
		}
		text, err := version(ctx, filepath.Join(dir, "postgres"))
		if err != nil {
			reasons = append(reasons, fmt.Sprintf("%s does not run (%v)", dir, err))
			continue
		}
		m := versionText.FindStringSubmatch(text)
		if m == nil {
			reasons = append(reasons, fmt.Sprintf("%s does not report its version", dir))
			continue
		}
		major, _ := strconv.Atoi(m[2])
		if major < minMajor {
			reasons = append(reasons, fmt.Sprintf("%s is version %s", dir, m[1]))
			continue
		}
		found = append(found, Binaries{Dir: dir, Version: m[1], Major: major})
	}
	if len(found) > 0 {
		return found, nil
	}
	if len(reasons) > 0 {
		return nil, unavailable("no installation of version %d or newer: %s", minMajor, strings.Join(reasons, ", "))
	}
	return nil, unavailable("initdb, postgres and pg_ctl are not in PATH, pg_config's directory, /usr/lib/postgresql, Homebrew or Postgres.app")
}

func hasPrograms(dir string) bool {
	for _, p := range []string{"initdb", "postgres", "pg_ctl"} {
		if _, err := exec.LookPath(filepath.Join(dir, p)); err != nil {
			return false
		}
	}
	return true
}

func readVersion(ctx context.Context, postgres string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	out, err := exec.CommandContext(ctx, postgres, "--version").Output()
	return string(out), err
}

// binaryDirs returns the directories to search, in order of preference.
func binaryDirs(ctx context.Context) []string {
	var dirs []string
	if p, err := exec.LookPath("postgres"); err == nil {
		// PATH may hold a symlink to postgres alone. Its target's directory has the other programs.
		if real, err := filepath.EvalSymlinks(p); err == nil {
			dirs = append(dirs, filepath.Dir(real), filepath.Dir(p))
		}
	}
	if p, err := exec.LookPath("pg_config"); err == nil {
		ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
		defer cancel()
		if out, err := exec.CommandContext(ctx, p, "--bindir").Output(); err == nil {
			dirs = append(dirs, strings.TrimSpace(string(out)))
		}
	}
	return append(dirs, installDirs("/")...)
}

// installDirs returns the standard installation directories that exist under root. Within each location, newer versions
// come first.
func installDirs(root string) []string {
	var dirs []string
	version := func(dir string) int { return firstNumber(strings.TrimPrefix(dir, root)) }
	for _, pattern := range []string{
		"/usr/lib/postgresql/*/bin",
		"/usr/pgsql-*/bin",
		"/usr/libexec/postgresql*",
		"/usr/local/pgsql/bin",
		"/opt/homebrew/opt/postgresql@*/bin",
		"/usr/local/opt/postgresql@*/bin",
		"/home/linuxbrew/.linuxbrew/opt/postgresql@*/bin",
		"/Applications/Postgres.app/Contents/Versions/*/bin",
		"/Library/PostgreSQL/*/bin",      // EDB's installer
		"/opt/local/lib/postgresql*/bin", // MacPorts
	} {
		matches, _ := filepath.Glob(filepath.Join(root, pattern)) // the patterns are constants and well formed
		slices.SortFunc(matches, func(a, b string) int { return cmp.Compare(version(b), version(a)) })
		dirs = append(dirs, matches...)
	}
	return dirs
}

var digits = regexp.MustCompile(`\d+`)

func firstNumber(path string) int {
	n, _ := strconv.Atoi(digits.FindString(path))
	return n
}

// cleanEnv returns the environment for PostgreSQL's programs. It omits the caller's PG*, DAYBOOK_* and locale
// variables, so that they cannot affect the server.
func cleanEnv(home string) []string {
	env := []string{"LC_ALL=C", "HOME=" + home}
	for _, kv := range os.Environ() {
		name, _, _ := strings.Cut(kv, "=")
		switch {
		case strings.HasPrefix(name, "PG"), strings.HasPrefix(name, "DAYBOOK_"), strings.HasPrefix(name, "LC_"), name == "LANG", name == "HOME":
		default:
			env = append(env, kv)
		}
	}
	return env
}
