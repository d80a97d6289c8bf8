package delivery

import (
	"strings"
	"testing"
	"time"

	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// Five relays run under load, and four of them share the segments. Without failures, each message is published once and
// no warning is logged.
func TestFiveRelaysShareFourSegments(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newRelayFixture(t)
	w.preventCleanup()
	b := &recordingBroker{}
	var lines logBuffer
	for range 5 {
		w.start(w.relay(b, Config{Logger: lines.logger()}))
	}
	w.waitBalanced(5)
	// 400 messages a second, in transactions of 20.
	every := time.NewTicker(50 * time.Millisecond)
	defer every.Stop()
	n := testscale.N(1200)
	if testscale.Factor() < 1 {
		n /= 2
	}
	for i := range n {
		<-every.C
		w.send(20, "t", i%64)
	}
	w.waitPublished()
	if got, sent, want := checkChains(t, b.all()), len(b.messages()), w.storedCount(); got != want || sent != want {
		t.Errorf("published %d messages, %d of them distinct; want %d, once each", sent, got, want)
	}
	if text := lines.String(); strings.Contains(text, "level=WARN") || strings.Contains(text, "level=ERROR") {
		t.Errorf("the log has warnings or errors:\n%s", text)
	}
}
