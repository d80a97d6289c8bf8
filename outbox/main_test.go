package outbox

import (
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/daybook-go/daybook/internal/testkit/livetest"
)

// patience bounds every wait of these tests; none is expected to come near it.
const patience = 30 * time.Second

func TestMain(m *testing.M) {
	livetest.RunChild(relayChild)
	goleak.VerifyTestMain(m)
}
