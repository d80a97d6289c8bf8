package e2e_test

import (
	"testing"

	"go.uber.org/goleak"

	"github.com/daybook-go/daybook/internal/testkit/livetest"
)

func TestMain(m *testing.M) {
	livetest.RunChild(runKillerChild)
	goleak.VerifyTestMain(m)
}
