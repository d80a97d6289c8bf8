package e2e_test

import (
	"context"
	"testing"

	"go.uber.org/goleak"

	"github.com/daybook-go/daybook/internal/testkit/livetest"
)

func TestMain(m *testing.M) {
	livetest.RunChild(func(ctx context.Context, w livetest.Worker) error {
		switch w.Role {
		case campusRole:
			return runCampusChild(ctx, w)
		case historyRole:
			return runHistoryChild(ctx, w)
		case slowCheckoutRole:
			return runSlowCheckoutChild(ctx, w)
		case "deleter":
			return runDeleter(ctx, w)
		}
		return runKillerChild(ctx, w)
	})
	goleak.VerifyTestMain(m)
}
