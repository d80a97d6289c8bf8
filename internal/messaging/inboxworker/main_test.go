package inboxworker

import (
	"testing"

	"go.uber.org/goleak"

	"github.com/daybook-go/daybook/internal/testkit/livetest"
)

func TestMain(m *testing.M) {
	livetest.RunChild(runChild)
	goleak.VerifyTestMain(m)
}
