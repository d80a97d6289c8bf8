package release_test

import (
	"bytes"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/eventstore/postgres/postgrestest"
	"github.com/daybook-go/daybook/internal/checks/release"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

const (
	root = "../../.."
	// unoptimizedFlags halves the time needed to compile a release.
	unoptimizedFlags = "-gcflags=github.com/daybook-go/daybook/...=-N -l -dwarf=false"
)

const wantBankOutput = `loaded: {560 4 [100 200 300 -40]} from a snapshot: true
repeated: [true true true]
at the token: {25 3 [13 7 5]}
checking: {1559 6 [100 200 300 -40 -1 1000]} 1559
savings: {1065 5 [13 7 5 40 1000]} 1065
audited: 2624 received: 13
`

// One build of the bank program leaves events, snapshots, idempotency keys, a view, an inbox, an unsent outbox row, a
// dead letter, a running saga and timers. The working tree then migrates the database, and the same or another build
// finishes the work.
func TestUpgrade(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	for _, commit := range []string{release.First, release.Commit} {
		t.Run(commit, func(t *testing.T) {
			t.Parallel()
			testBankUpgrade(t, commit)
		})
	}
}

func testBankUpgrade(t *testing.T, commit string) {
	released, current := buildBoth(t, commit, "bank")
	t.Run("new view version while the release runs", func(t *testing.T) { testVersionRaise(t, released, current) })
	t.Run("enforced tag", func(t *testing.T) {
		t.Parallel()
		pool := postgrestest.Empty(t)
		url := postgrestest.URL(pool)
		output(t, command(t, url, current, "migrate"))
		type posted struct{}
		catalog := eventstore.NewCatalog(eventstore.TypeOf[posted]("account.posted", eventstore.Tagged("branch", func(posted) string { return "main" })))
		livetest.Check(t, livetest.Store(t, pool, postgres.Config{}).InstallTags(t.Context(), catalog))
		if out, err := command(t, url, released, "begin").CombinedOutput(); err == nil || !strings.Contains(string(out), "daybook tags relax branch") {
			t.Errorf("the release appended an event without its tag: %v\n%s", err, out)
		}
	})
	t.Run("rollback with open offers", func(t *testing.T) {
		t.Parallel()
		pool := postgrestest.Empty(t)
		url := postgrestest.URL(pool)
		output(t, command(t, url, current, "migrate"))
		output(t, command(t, url, current, "crash"))
		if _, err := pool.Exec(t.Context(), "UPDATE daybook.segments SET owner = ''"); err != nil { // avoids waiting for the lease to expire
			t.Fatal(err)
		}
		if got, want := output(t, command(t, url, released, "drain")), "a1b2c3d4"; got != want {
			t.Errorf("got balances %q, want %q", got, want)
		}
	})
	for name, c := range map[string]struct{ begins, finishes string }{
		"upgrade":                        {released, current},
		"release on the migrated schema": {released, released},
		"rollback":                       {current, released},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			url := postgrestest.URL(postgrestest.Empty(t))
			run := func(program string, args ...string) string {
				t.Helper()
				return output(t, command(t, url, program, args...))
			}
			run(c.begins, "migrate")
			token := run(c.begins, "begin")
			run(current, "migrate")
			run(c.finishes, "migrate") // applications commonly migrate at every start
			if got := run(c.finishes, "finish", token); got != wantBankOutput {
				t.Errorf("got:\n%swant:\n%s", got, wantBankOutput)
			}
		})
	}
}

func TestReleasedMigrationsAreUnchanged(t *testing.T) {
	testscale.Long(t) // needs the git history, which make test must not require
	t.Parallel()
	const dir = "eventstore/postgres/migrations"
	files, err := filepath.Glob(filepath.Join(extract(t, release.Commit), dir, "*.sql"))
	if err != nil || len(files) != 15 {
		t.Fatalf("the release has the migrations %v, %v, want 15", files, err)
	}
	for _, file := range files {
		want, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		if got, err := os.ReadFile(filepath.Join(root, dir, filepath.Base(file))); err != nil || !bytes.Equal(got, want) {
			t.Errorf("%s differs from the release (%v): restore it and add a new migration", filepath.Base(file), err)
		}
	}
}

func TestExtractWithoutHistoryNamesTheRemedy(t *testing.T) {
	t.Parallel()
	err := release.Extract(t.Context(), t.TempDir(), release.Commit, t.TempDir())
	if err == nil || !strings.Contains(err.Error(), "git fetch --unshallow") {
		t.Errorf("got %v, want an error that suggests git fetch --unshallow", err)
	}
}

func extract(t *testing.T, commit string) string {
	t.Helper()
	dir := t.TempDir()
	if err := release.Extract(t.Context(), root, commit, dir); err != nil {
		t.Fatal(err)
	}
	return dir
}

// buildBoth builds the named program twice: against the library at commit, and against the working tree. The program's
// own source always comes from the working tree.
func buildBoth(t *testing.T, commit, name string) (released, current string) {
	t.Helper()
	pkg, source := "./internal/checks/release/"+name, extract(t, commit)
	if err := errors.Join(os.RemoveAll(filepath.Join(source, pkg)), os.CopyFS(filepath.Join(source, pkg), os.DirFS(name))); err != nil {
		t.Fatal(err)
	}
	build := func(module string) string {
		program := filepath.Join(t.TempDir(), name+".exe") // Windows requires the suffix
		output(t, exec.CommandContext(t.Context(), "go", "build", "-C", module, unoptimizedFlags, "-ldflags=-w", "-o", program, pkg))
		return program
	}
	return build(source), build(root)
}

func command(t *testing.T, url, program string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(t.Context(), program, args...)
	cmd.Env = append(os.Environ(), "DAYBOOK_DATABASE_URL="+url)
	return cmd
}

func output(t *testing.T, cmd *exec.Cmd) string {
	t.Helper()
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%s: %v\n%s%s", cmd, err, out, &stderr)
	}
	return string(out)
}
