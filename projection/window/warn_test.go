package window

import (
	"strings"
	"testing"
	"time"

	"github.com/daybook-go/daybook/internal/testkit/livetest"
)

func TestSuspiciousEventsWarnOncePerKind(t *testing.T) {
	d, lines := newEngineDriver(t, tickConfig(Tumbling(10*time.Second))), new(livetest.LogBuffer)
	d.spec.warnings.logger = lines.Logger()
	log := importedTicks(1, 30, 2).tick("", importedAt+60, importedAt, 0) // a late event and a small skew are normal
	for range 2 {
		log.tick("secret", time.Time{}.Unix(), importedAt, 0).tick("secret\x00", 31, importedAt, 0).tick("secret", importedAt+61, importedAt, 0)
	}
	d.play(t, log, func() bool { return true })
	text := lines.String()
	for part, want := range map[string]int{"WARN": 3, "invalid time": 1, "invalid key": 1, "producer's clock": 1, "position=7": 1, "secret": 0} {
		if got := strings.Count(text, part); got != want {
			t.Errorf("%q occurs %d times, want %d, in:\n%s", part, got, want, text)
		}
	}
}
