package release_test

import (
	"slices"
	"testing"

	"github.com/daybook-go/daybook/internal/checks/release"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// runningReleases are the releases whose binaries run on the current schema. Only the latest has to. When a migration
// shuts out another, move it to the older releases of [upgradesFrom] and of [TestOlderReleasesRefuseToStart].
var runningReleases = []string{release.Commit, release.Sixth, release.Fifth, release.Fourth}

func isOlder(commit string) bool { return commit != release.Commit && commit != workingTree }

// longIfOlder marks a test as long if it needs an older release. A run with -short therefore tests the upgrade from the
// latest release, and builds no other.
func longIfOlder(t *testing.T, commits ...string) {
	t.Helper()
	if slices.ContainsFunc(commits, isOlder) {
		testscale.Long(t)
	}
}

// forRunningReleases runs test as a parallel subtest for each of [runningReleases].
func forRunningReleases(t *testing.T, test func(t *testing.T, released string)) {
	for _, commit := range runningReleases {
		t.Run(commit, func(t *testing.T) {
			longIfOlder(t, commit)
			t.Parallel()
			test(t, commit)
		})
	}
}

// upgrade names the build that begins some work, and the build that finishes it after the working tree's migration.
type upgrade struct{ name, begins, finishes string }

// deployments returns the upgrade from each release, and the rollback to it.
func deployments(commits ...string) (all []upgrade) {
	for _, commit := range commits {
		all = append(all, upgrade{"from " + commit, commit, workingTree}, upgrade{"rollback to " + commit, workingTree, commit})
	}
	return all
}

// upgradesFrom returns the upgrades from [runningReleases] and from the given older ones. Only the former must also run
// on the new schema, and on the data of the working tree.
func upgradesFrom(older ...string) []upgrade {
	all := deployments(runningReleases...)
	for _, commit := range runningReleases {
		all = append(all, upgrade{commit + " on the migrated schema", commit, commit})
	}
	for _, commit := range older {
		all = append(all, upgrade{"from " + commit, commit, workingTree})
	}
	return all
}
