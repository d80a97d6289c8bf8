package release_test

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/daybook-go/daybook/internal/checks/release"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgserver"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// `make run` of the working tree continues on the development server that `make run` of the latest release has started.
func TestUpgradeOfTheDevelopmentStore(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	server, err := os.MkdirTemp("", "daybook-dev-") // under root, the server's user cannot enter t.TempDir
	livetest.Check(t, err)
	t.Cleanup(func() {
		_, err := pgserver.StopPersistent(context.Background(), server)
		livetest.Check(t, err)
		livetest.Check(t, os.RemoveAll(server))
	})
	livetest.Check(t, os.Chmod(server, 0o711))
	released := t.TempDir()
	livetest.Check(t, release.Extract(t.Context(), root, release.Commit, released))
	_, entries := readJournal(t, filepath.Join(root, ledger, "testdata", "journal.csv"))

	for _, c := range []struct{ tree, imported string }{
		{released, fmt.Sprintf("imported: %d new, 0 already imported", len(entries))},
		{root, "already imported: 0 new"},
	} {
		cmd := goCommand(t, c.tree, "run", "./cmd/dev", "run")
		if c.tree == released {
			cmd.Env = append(cmd.Env, goFlags(release.Unoptimized))
		}
		cmd.Env = append(cmd.Env, "DAYBOOK_DATABASE_URL=", "DAYBOOK_SERVER_DIR="+server, "DAYBOOK_NO_INSTALL=1")
		const balance = "1891.57"
		if out := output(t, cmd); !strings.Contains(out, c.imported) || !strings.Contains(out, balance) {
			t.Errorf("want %q and the balance %s in:\n%s", c.imported, balance, out)
		}
	}
}
