package delivery

import (
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/daybook-go/daybook/internal/testkit/livetest"
)

// testTimeout limits every wait in these tests. No wait should come close to it.
const testTimeout = 30 * time.Second

func TestMain(m *testing.M) {
	livetest.RunChild(relayChild)
	goleak.VerifyTestMain(m)
}
