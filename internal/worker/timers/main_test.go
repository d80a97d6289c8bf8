package timers_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/worker/timers"
)

func TestMain(m *testing.M) {
	livetest.RunChild(child)
	goleak.VerifyTestMain(m)
}

// child runs in the process of the crash test. Its handler writes its effect and never commits.
func child(ctx context.Context, c livetest.Worker) error {
	ctx, cancel := context.WithTimeout(ctx, testTimeout)
	defer cancel()
	runner, err := timers.NewRunner(timers.Config{Queue: queue, Lease: crashLease}, func(ctx context.Context, due []timers.Timer) error {
		tx, err := c.Pool.Begin(ctx)
		if err != nil {
			return err
		}
		if err := recordAndFinish(ctx, tx, "killed", due); err != nil {
			return err
		}
		fmt.Println("handling")
		<-time.After(testTimeout)
		return nil
	})
	if err != nil {
		return err
	}
	return runner.Run(ctx, c.Pool)
}
