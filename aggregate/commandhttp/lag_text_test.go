package commandhttp

import (
	"strings"
	"testing"
)

// A projection that waits for its switch lacks no events.
func TestZeroLagIsNotReportedAsMissingEvents(t *testing.T) {
	for _, text := range []string{(&StaleError{}).Error(), tooLong(&Lag{Working: true}, false).Detail} {
		if strings.Contains(text, "0 events") {
			t.Error(text)
		}
	}
}
