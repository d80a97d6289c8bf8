package main

import (
	"strings"
	"testing"

	"github.com/daybook-go/daybook/internal/testkit/livetest"
)

func TestProjectionShowNamesTheEventsThatAreLeftOut(t *testing.T) {
	t.Parallel()
	w := newTillFixture(t)
	w.install(1)
	if out := w.run("projection show tills", 0, "active"); strings.Contains(out, "leaves out") {
		t.Errorf("got %s, want no discards", out)
	}
	livetest.Exec(t, w.pool, `INSERT INTO daybook.discards SELECT 'tills', 1, id, stream_id, version, '' FROM daybook.events WHERE version <= 7`)
	wantContains(t, w.run("projection show tills", 0, "version 1 leaves out 7 discarded events:\n  till-a version 1\n"),
		"  till-a version 5\n  and 2 more\n", "`daybook projection rebuild tills`")
	wantContains(t, w.run("projection show tills -o json", 0, `"name": "tills"`), `"count": 7`, `"stream": "till-a"`)
}
