package pgserver

import (
	"strings"
	"testing"
)

// Backends of a killed server may log many lines after the one that explains the failed start.
func TestHasLeftoversInLongLog(t *testing.T) {
	t.Parallel()
	noise := strings.Repeat("FATAL:  terminating connection due to unexpected postmaster exit\n", 50)
	e := &earlyExitError{status: "exit status 1", log: "FATAL:  pre-existing shared memory block is still in use\n" + noise}
	if !e.hasLeftovers() {
		t.Error("hasLeftovers() = false, want true")
	}
	if text := e.Error(); strings.Count(text, "\n") > 0 || len(text) > 1000 {
		t.Errorf("got error %s, want one short line", text)
	}
}
