package dispatch

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"testing"
	"time"

	"github.com/daybook-go/daybook/internal/testkit/livetest"
)

// slowDuration is how long every fourth command takes, so that the results of the others are committed first.
const slowDuration = 2 * reportEvery

// child runs a dispatcher in the child process of a crash test.
func child(ctx context.Context, c livetest.Worker) error {
	f, err := openFixture(ctx, c.Pool)
	if err != nil {
		return err
	}
	reached := livetest.SignalAt(c.At)
	f.onPut(func(_ context.Context, point string, c put) {
		if point == atDeciding && c.N%4 == 0 {
			<-time.After(slowDuration)
		}
		reached(point)
	})
	run := Config{Logger: slog.New(slog.NewTextHandler(os.Stdout, nil)), probe: reached}
	run.Lease, run.BatchSize = c.Lease, c.BatchSize
	d, err := NewDispatcher(c.Pool, Local(f.store.Outbox()), f.bus, run)
	if err != nil {
		return err
	}
	fmt.Println("running")
	return d.Run(ctx)
}

func (f *fixture) spawn(t *testing.T, at, lease string) *livetest.Process {
	t.Helper()
	return livetest.Spawn(t, livetest.Child{DB: f.pool, At: at, Options: lease})
}
