package commandhttp

import (
	"strings"
	"testing"
)

// A projection that is waiting for its switch is stale, although it is not missing any events.
func TestZeroLagIsNotReportedAsMissingEvents(t *testing.T) {
	for _, text := range []string{(&StaleError{}).Error(), staleProblem(&Lag{Working: true}, false).Detail} {
		if strings.Contains(text, "0 events") {
			t.Errorf("got %q, want no event count", text)
		}
	}
}

func TestUnknownLagIsNotReportedAsMissingEvents(t *testing.T) {
	if text := (&StaleError{Lag{Behind: -1}}).Error(); strings.Contains(text, "events") {
		t.Errorf("got %q, want no event count", text)
	}
}
