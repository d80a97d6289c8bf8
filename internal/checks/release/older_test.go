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

func TestOlderReleasesRefuseToStart(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	url := pgtest.URL(pgtest.New(t))
	keyset := filepath.Join(t.TempDir(), "keyset.json")
	livetest.Check(t, privacy.AddLocalKey(keyset))
	all, withApp := releases, releases[1:]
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

// The script applies all its migrations in one transaction.
func TestUpgradeByThePrintedScript(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	forReleasesSince(t, release.First, func(t *testing.T, released string) {
		b := newBank(t, released)
		token := b.run(released, "begin")
		script, err := postgres.MigrationScript(postgres.MigrateConfig{From: schemaAt(t, released)})
		livetest.Check(t, err)
		psql := clientProgram(t, "psql", b.pool, "--no-psqlrc", "-1", "-v", "ON_ERROR_STOP=1", "-f", "-")
		psql.Stdin = strings.NewReader(script)
		output(t, psql)
		b.run(workingTree, "install")
		if got := b.run(workingTree, "finish", token); got != wantBankOutput {
			t.Errorf("got:\n%swant:\n%s", got, wantBankOutput)
		}
	})
}
