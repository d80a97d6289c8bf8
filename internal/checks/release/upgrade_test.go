package release_test

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/checks/release"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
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
	t.Parallel()
	for _, c := range upgradesFrom(release.First, release.Second, release.Third) {
		t.Run(c.name, func(t *testing.T) {
			longIfOlder(t, c.begins, c.finishes)
			t.Parallel()
			testBankUpgrade(t, c, workingTree)
		})
	}
	t.Run("from "+release.Second+" through each later release", func(t *testing.T) {
		testscale.Long(t)
		t.Parallel()
		testBankUpgrade(t, upgrade{begins: release.Second, finishes: workingTree},
			release.Third, release.Fourth, release.Fifth, release.Sixth, release.Commit, workingTree)
	})
}

// testBankUpgrade lets the given builds migrate, in order, between the two halves of the work.
func testBankUpgrade(t *testing.T, c upgrade, migrators ...string) {
	pool := pgtest.Empty(t)
	url := pgtest.URL(pool)
	run := func(commit string, args ...string) string {
		t.Helper()
		return output(t, command(t, url, program(t, commit, bank), args...))
	}
	run(c.begins, "migrate")
	token := run(c.begins, "begin")
	for _, commit := range migrators {
		run(commit, "migrate")
	}
	run(c.finishes, "migrate") // applications commonly migrate at every start
	if got := run(c.finishes, "finish", token); got != wantBankOutput {
		t.Errorf("got:\n%swant:\n%s", got, wantBankOutput)
	}
}

func TestReleaseObeysAnEnforcedTag(t *testing.T) {
	t.Parallel()
	forRunningReleases(t, testReleaseObeysAnEnforcedTag)
}

func testReleaseObeysAnEnforcedTag(t *testing.T, released string) {
	pool := pgtest.New(t)
	url := pgtest.URL(pool)
	output(t, command(t, url, program(t, workingTree, bank), "migrate"))
	type posted struct{}
	catalog := eventstore.NewCatalog(eventstore.TypeOf[posted]("account.posted", eventstore.Tagged("branch", func(posted) string { return "main" })))
	livetest.Check(t, livetest.Store(t, pool, postgres.Config{}).InstallTags(t.Context(), catalog))
	out, err := command(t, url, program(t, released, bank), "begin").CombinedOutput()
	if err == nil || !strings.Contains(string(out), "daybook tags relax branch") {
		t.Errorf("the release appended an event without its tag: %v\n%s", err, out)
	}
}

func TestRollbackAfterACrash(t *testing.T) {
	t.Parallel()
	forRunningReleases(t, testRollbackAfterACrash)
}

func testRollbackAfterACrash(t *testing.T, released string) {
	pool := pgtest.New(t)
	url := pgtest.URL(pool)
	current := program(t, workingTree, bank)
	output(t, command(t, url, current, "migrate"))
	output(t, command(t, url, current, "crash"))
	// This avoids waiting for the lease and the claims to expire.
	livetest.Exec(t, pool, "UPDATE daybook.segments SET owner = '' WHERE consumer = 'commands'; UPDATE daybook.queued_commands SET claimed_until = now()")
	if got, want := output(t, command(t, url, program(t, released, bank), "drain")), "a1b2c3d4"; got != want {
		t.Errorf("got balances %q, want %q", got, want)
	}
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
