package commands

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"testing"
	"time"

	"github.com/daybook-go/daybook/internal/testkit/livetest"
)

// slowly is how long every fourth command takes, so that batches tell of the others before.
const slowly = 2 * tellEvery

// child runs a dispatcher in the process of a crash test.
func child(ctx context.Context, c livetest.Worker) error {
	w, err := openWorld(ctx, c.Pool)
	if err != nil {
		return err
	}
	reached := livetest.SignalAt(c.At)
	w.puts(func(_ context.Context, place string, c put) {
		if place == atDeciding && c.N%4 == 0 {
			<-time.After(slowly)
		}
		reached(place)
	})
	run := Config{Logger: slog.New(slog.NewTextHandler(os.Stdout, nil)), probe: reached}
	run.Lease, run.BatchSize = c.Lease, c.BatchSize
	d, err := NewDispatcher(c.Pool, Local(w.store.Outbox()), w.bus, run)
	if err != nil {
		return err
	}
	fmt.Println("running")
	return d.Run(ctx)
}

func (w *world) spawn(t *testing.T, at, lease string) *livetest.Process {
	t.Helper()
	return livetest.Spawn(t, livetest.Child{DB: w.pool, At: at, Options: lease})
}
