package release_test

import (
	"slices"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/checks/release"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// releases lists the commits of all releases, the oldest first.
var releases = []string{release.First, release.Second, release.Third, release.Fourth, release.Fifth, release.Sixth, release.Commit}

func isOlder(commit string) bool { return commit != release.Commit && commit != workingTree }

// forReleasesSince runs test as a parallel subtest for the release first, and for each later one. A run with -short tests
// only the latest release, and builds no other.
func forReleasesSince(t *testing.T, first string, test func(t *testing.T, released string)) {
	for _, commit := range releases[slices.Index(releases, first):] {
		t.Run(commit, func(t *testing.T) {
			if isOlder(commit) {
				testscale.Long(t)
			}
			t.Parallel()
			test(t, commit)
		})
	}
}

// expireCrashed ends the reports and leases of processes that have crashed. The migrator takes such a process for a live
// one until they expire. The first two releases have no reports.
func expireCrashed(t *testing.T, stores ...*pgxpool.Pool) {
	t.Helper()
	for _, pool := range stores {
		livetest.Exec(t, pool, "UPDATE daybook.segments SET expires_at = now()")
		if livetest.QueryValue[bool](t, pool, "SELECT to_regclass('daybook.processes') IS NOT NULL") {
			livetest.Exec(t, pool, "UPDATE daybook.processes SET expires_at = now()")
		}
	}
}
