package handlertx

import (
	"fmt"
	"testing"
)

// A handler that builds its SQL can read another projection in any of its statements.
func TestNewStatementIsInspectedBeyondTheRememberedOnes(t *testing.T) {
	var r Reads
	var texts []string
	for n := range maxKnown + 1 {
		texts = append(texts, fmt.Sprint("SELECT ", n))
	}
	r.remember(r.unknown(texts), nil, false)
	if n := len(r.unknown([]string{texts[0], "SELECT name FROM members"})); n != 1 || len(r.known) != maxKnown {
		t.Errorf("got %d statements to inspect and %d remembered ones, want 1 and %d", n, len(r.known), maxKnown)
	}
}
