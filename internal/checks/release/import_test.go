package release_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/daybook-go/daybook/internal/checks/release"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
)

// The working tree imports a file whose first lines a release has imported.
func TestUpgradeInAnImport(t *testing.T) {
	t.Parallel()
	forReleasesSince(t, release.Third, testUpgradeInAnImport)
}

func testUpgradeInAnImport(t *testing.T, released string) {
	pool := pgtest.Empty(t)
	importFile := func(commit string, streams ...string) {
		t.Helper()
		var lines strings.Builder
		for _, stream := range streams {
			fmt.Fprintf(&lines, `{"stream":%q,"type":"noted","data":1}`+"\n", stream)
		}
		output(t, command(t, pgtest.URL(pool), program(t, commit, cli), "migrate"))
		cmd := command(t, pgtest.URL(pool), program(t, commit, cli), "import", "-")
		cmd.Stdin = strings.NewReader(lines.String())
		output(t, cmd)
	}
	importFile(released, "note-a", "note-b")
	importFile(workingTree, "note-a", "note-b", "note-a", "note-c")
	if got, want := livetest.QueryValue[string](t, pool, streamsSQL), "note-a note-b note-a note-c"; got != want {
		t.Errorf("the log has %s, want %s", got, want)
	}
}

const streamsSQL = "SELECT string_agg(stream_id, ' ' ORDER BY position) FROM daybook.events"
