package release_test

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/eventstore/privacy"
	"github.com/daybook-go/daybook/internal/checks/release"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// stopOlderProcesses is part of the warning of a migration from a release that is not among runningReleases.
const stopOlderProcesses = "must not run beside this release"

func TestOlderReleasesRefuseToStart(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	url := pgtest.URL(pgtest.New(t))
	keyset := filepath.Join(t.TempDir(), "keyset.json")
	livetest.Check(t, privacy.AddLocalKey(keyset))
	all := []string{release.First, release.Second, release.Third}
	withApp := []string{release.Second, release.Third}
	for _, c := range []struct {
		name, pkg, subcommand string
		commits               []string
	}{
		{"postgres.Migrate", bank, "migrate", all},
		{"postgres.New", bank, "drain", all},
		{"App.Migrate", shop, "migrate", withApp},
		{"App.Open", shop, "open", withApp},
		{"App.Run", shop, "run", withApp},
		{"daybook migrate", cli, "migrate", all},
		{"daybook check", cli, "check", all},
		{"daybook status", cli, "status", all},
	} {
		for _, commit := range c.commits {
			cmd := command(t, url, program(t, commit, c.pkg), c.subcommand)
			cmd.Env = append(cmd.Env, privacy.KeysetEnv+"="+keyset)
			out, err := cmd.CombinedOutput()
			if err == nil || !strings.Contains(string(out), "deploy a newer release") {
				t.Errorf("%s of %s: got %v, want a refusal that names the remedy:\n%s", c.name, commit, err, out)
			}
		}
	}
}

// The upgrade guide says to stop such a process before the new release starts, and the migration says so too. One that
// was overlooked must not lose what it acknowledges.
func TestOlderProcessLosesNothingInTheMigration(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	for _, commit := range []string{release.First, release.Second, release.Third} {
		t.Run(commit, func(t *testing.T) {
			t.Parallel()
			url := pgtest.URL(pgtest.Empty(t))
			old, current := program(t, commit, bank), program(t, workingTree, bank)
			output(t, command(t, url, old, "migrate"))
			postOld, stopOld := serve(t, command(t, url, old, "serve", "1"))
			defer stopOld()
			sum, log := postDuring(t, command(t, url, current, "migrate"), postOld, 0)
			if !strings.Contains(log, stopOlderProcesses) {
				t.Errorf("the migration did not warn of the older processes:\n%s", log)
			}
			postNew, stopNew := serve(t, command(t, url, current, "serve", "1"))
			defer stopNew()
			postNew(1, sum+1)
			postOld(1, sum+2)
			stopOld()
			postNew(1, sum+3)
		})
	}
}

// The script takes the locks of all its migrations in one transaction.
func TestPrintedScriptAppliesUnderTheLoadOfAnOlderRelease(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pool := pgtest.Empty(t)
	url := pgtest.URL(pool)
	old := program(t, release.Second, bank)
	output(t, command(t, url, old, "migrate"))
	postOld, stopOld := serve(t, command(t, url, old, "serve", "1"))
	defer stopOld()
	script, err := postgres.MigrationScript(postgres.MigrateConfig{From: 15})
	livetest.Check(t, err)
	psql := clientProgram(t, "psql", pool, "--no-psqlrc", "-1", "-v", "ON_ERROR_STOP=1", "-f", "-")
	psql.Stdin = strings.NewReader(script)
	sum, log := postDuring(t, psql, postOld, 0)
	if !strings.Contains(log, stopOlderProcesses) {
		t.Errorf("the script did not warn of the older processes:\n%s", log)
	}
	stopOld()
	postNew, stopNew := serve(t, command(t, url, program(t, workingTree, bank), "serve", "1"))
	defer stopNew()
	postNew(1, sum+1)
}
