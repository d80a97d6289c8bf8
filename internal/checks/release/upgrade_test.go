package release_test

import (
	"bytes"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/checks/release"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// As the changelog says, an App ignores the snapshots of a program without App.
const wantBankOutput = `loaded: {560 4 [100 200 300 -40]} from a snapshot: false
repeated: [true true true]
at the token: {25 3 [13 7 5]}
checking: {1559 6 [100 200 300 -40 -1 1000]} 1559
savings: {1065 5 [13 7 5 40 1000]} 1065
audited: 2624 received: 13
`

// The bank program of a release leaves events, snapshots, idempotency keys, a view, an inbox, an unsent outbox row, a
// dead letter, a running saga and timers. The working tree then migrates the database, and finishes the work.
func TestUpgrade(t *testing.T) {
	t.Parallel()
	forReleasesSince(t, release.First, func(t *testing.T, released string) { testBankUpgrade(t, released) })
	t.Run("through each release", func(t *testing.T) {
		testscale.Long(t)
		t.Parallel()
		testBankUpgrade(t, release.First, releases[1:]...)
	})
}

// testBankUpgrade lets the later releases migrate, in order, before the working tree does.
func testBankUpgrade(t *testing.T, released string, later ...string) {
	b := newBank(t, released)
	token := b.run(released, "begin")
	for _, commit := range later {
		b.run(commit, "migrate")
	}
	b.run(workingTree, "migrate")
	if got := b.run(workingTree, "finish", token); got != wantBankOutput {
		t.Errorf("got:\n%swant:\n%s", got, wantBankOutput)
	}
}

// A release crashes with one queued command finished, two running and one waiting. Each takes effect once, although its
// caller sends it again with its idempotency key after the upgrade.
func TestUpgradeWithQueuedCommands(t *testing.T) {
	t.Parallel()
	forReleasesSince(t, release.First, func(t *testing.T, released string) {
		b := newBank(t, released)
		operations := b.run(released, "crash")
		expireCrashed(t, b.pool)
		b.run(workingTree, "migrate")
		if got, want := b.run(workingTree, "drain"), operations+"a1b2c3d4"; got != want {
			t.Errorf("got the operations and balances:\n%s\nwant:\n%s", got, want)
		}
	})
}

// A release crashes while it builds version 2 of a view, which doubles each amount.
func TestUpgradeInARebuild(t *testing.T) {
	t.Parallel()
	forReleasesSince(t, release.First, func(t *testing.T, released string) {
		b := newBank(t, released)
		post, stop := serve(t, b.command(released, "serve", "1"))
		defer stop()
		for sum := 1; sum <= 5; sum++ {
			post(1, sum)
		}
		stop()
		b.run(released, "rebuild")
		expireCrashed(t, b.pool)
		b.run(workingTree, "migrate")
		const balanceSQL = "SELECT balance FROM readmodels.balances"
		want := 5 // from version 1
		if released == release.First {
			want = 6 // that release shows a version while it is being built
		}
		if got := livetest.QueryValue[int](t, b.pool, balanceSQL); got != want {
			t.Fatalf("SQL readers see %d after the migration, want %d", got, want)
		}

		post, stop = serve(t, b.command(workingTree, "serve", "2"))
		defer stop()
		livetest.Until(t, b.pool, "SQL readers see version 2", "SELECT ("+balanceSQL+") = 10")
		post(100, 210)
	})
}

// bankStore is a store of the program bank, which a release has installed.
type bankStore struct {
	*testing.T
	pool *pgxpool.Pool
}

func newBank(t *testing.T, released string) bankStore {
	b := bankStore{t, pgtest.Empty(t)}
	b.run(released, "migrate")
	return b
}

func (b bankStore) command(commit string, args ...string) *exec.Cmd {
	return command(b.T, pgtest.URL(b.pool), program(b.T, commit, bank), args...)
}

func (b bankStore) run(commit string, args ...string) string {
	b.Helper()
	return output(b.T, b.command(commit, args...))
}

func TestReleasedMigrationsAreUnchanged(t *testing.T) {
	t.Parallel()
	const dir = "eventstore/postgres/migrations"
	source := t.TempDir()
	livetest.Check(t, release.Extract(t.Context(), root, release.Commit, source))
	files, err := filepath.Glob(filepath.Join(source, dir, "*.sql"))
	if err != nil || len(files) != 70 {
		t.Fatalf("the release has the migrations %v, %v, want 70", files, err)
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
