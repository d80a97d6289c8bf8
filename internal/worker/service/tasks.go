package service

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/daybook-go/daybook/internal/backoff"
)

// Tasks runs named background tasks that a polling loop may request repeatedly. Its methods must be called from one
// goroutine.
type Tasks struct {
	Logger *slog.Logger

	busy, failing sync.Map // by name
	running       sync.WaitGroup
}

// Go calls f in a goroutine, unless a task of that name is running or has failed within the last second.
func (t *Tasks) Go(ctx context.Context, name string, f func() error) {
	if _, busy := t.busy.LoadOrStore(name, nil); busy {
		return
	}
	t.running.Go(func() {
		defer t.busy.Delete(name)
		if t.Failed(ctx, name, f()) {
			backoff.Sleep(ctx, time.Second)
		}
	})
}

// Failed reports whether err is not nil. It logs the first of a task's consecutive failures.
func (t *Tasks) Failed(ctx context.Context, name string, err error) bool {
	if err == nil {
		t.failing.Delete(name)
	} else if _, logged := t.failing.LoadOrStore(name, nil); !logged && ctx.Err() == nil {
		t.Logger.Warn(name+" failed", "error", err.Error())
	}
	return err != nil
}

// Wait waits for all tasks, for at most limit.
func (t *Tasks) Wait(limit time.Duration) {
	ctx, done := context.WithCancel(context.Background())
	go func() {
		defer done()
		t.running.Wait()
	}()
	backoff.Sleep(ctx, limit)
}
