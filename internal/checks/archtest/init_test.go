package archtest

import (
	"strings"
	"testing"
)

// Wiring is explicit: importing a package changes nothing in another.
func TestNoInitFunctions(t *testing.T) {
	t.Parallel()
	for name, text := range readSources(t) {
		if strings.Contains(text, "\nfunc init()") {
			t.Errorf("%s has an init function: pass the value as an argument, or add a method", name)
		}
	}
}
