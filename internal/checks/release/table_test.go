package release_test

import (
	"cmp"
	"maps"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/daybook-go/daybook/internal/checks/release"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
)

func TestTableListsTheTestedReleases(t *testing.T) {
	t.Parallel()
	rows, err := release.ReadTable(root)
	livetest.Check(t, err)
	var commits []string
	for _, row := range rows {
		commits = append(commits, cmp.Or(row.Commit, workingTree))
		if got := schemaAt(t, row.Commit); got != row.Schema {
			t.Errorf("release %s has schema version %d, and %s says %d", row.Version, got, release.TablePage, row.Schema)
		}
	}
	want := slices.Concat(releases, []string{workingTree})
	slices.Reverse(want)
	if !slices.Equal(commits, want) {
		t.Errorf("%s lists the commits %q, want %q", release.TablePage, commits, want)
	}
	if latest := rows[1].Version; latest != release.Version {
		t.Errorf("the latest release is %s, and release.Version is %s", latest, release.Version)
	}
	if built := slices.Sorted(maps.Keys(builds)); !slices.Equal(built, slices.Sorted(slices.Values(commits))) {
		t.Errorf("the upgrade tests build %q, and %s lists %q", built, release.TablePage, commits)
	}
}

// schemaAt returns the number of migrations of a commit, or of the working tree if commit is empty.
func schemaAt(t *testing.T, commit string) int {
	t.Helper()
	const migrations = "eventstore/postgres/migrations"
	if commit == "" {
		files, err := filepath.Glob(filepath.Join(root, migrations, "*.sql"))
		livetest.Check(t, err)
		return len(files)
	}
	return strings.Count(output(t, exec.CommandContext(t.Context(), "git", "-C", root, "ls-tree", "--name-only", commit, migrations+"/")), ".sql\n")
}
