package service

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/worker/report"
)

// Tasks runs named background tasks that a polling loop may request repeatedly. Its methods must be called from one
// goroutine.
type Tasks struct {
	Logger *slog.Logger
	// Reporter receives the tasks that fail for a known cause.
	Reporter *report.Reporter

	busy, failing sync.Map // by name; failing holds a *failingTask
	running       sync.WaitGroup
}

type failingTask struct {
	report.Tracker
	remove func()
}

// abandonedAfter is how long a failed task stays in the report if it does not run again.
const abandonedAfter = 20 * time.Second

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
	stored, failedBefore := t.failing.Load(name)
	task, _ := stored.(*failingTask)
	if err == nil && failedBefore {
		t.failing.Delete(name)
		task.remove()
	}
	if err == nil || ctx.Err() != nil {
		return err != nil
	}
	if !failedBefore {
		t.Logger.Warn(name+" failed", "error", err.Error())
		task = new(failingTask)
		task.remove = t.Reporter.Add(t.Logger, func() report.Worker { return task.describe(name) })
		t.failing.Store(name, task)
	}
	if cause, _ := report.Classify(err, report.Other); cause != report.Other { // a build stores its other failures itself
		task.Fail(err, cause)
	}
	return true
}

func (task *failingTask) describe(name string) report.Worker {
	w := task.Fill(report.Worker{Kind: report.Maintenance, Name: name, State: "running"})
	if w.Failing() && time.Since(w.LastError.At) > abandonedAfter {
		task.Idle()
	}
	return w
}

// Wait waits for all tasks, for at most limit.
func (t *Tasks) Wait(limit time.Duration) {
	ctx, done := context.WithCancel(context.Background())
	go func() {
		defer done()
		t.running.Wait()
	}()
	backoff.Sleep(ctx, limit)
	for _, task := range t.failing.Range {
		task.(*failingTask).remove()
	}
}
