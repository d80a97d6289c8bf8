package projection

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
)

var (
	crashView     = counts("crashed")
	crashHandlers = loggingProjection("crash_log")
)

// child runs one projection in the child process of a crash test. The roles "view", "handlers" and "failing" read the
// log.
func child(ctx context.Context, c livetest.Worker) error {
	if c.Role == crashStrict.Name || c.Role == crashCounts.Name {
		return followInChild(ctx, c)
	}
	if c.Role == drillRole {
		return drillWorker(ctx, c)
	}
	// With this Timeout, the server does not end the transaction of a frozen child. The next owner must.
	run := Config{Lease: c.Lease, BatchSize: c.BatchSize, Timeout: time.Hour}
	var reporter batchReporter
	run.Observer = &reporter
	run.probe = livetest.SignalAt(c.At, reporter.arm)
	var def Definition = crashView
	switch c.Role {
	case "handlers":
		def = crashHandlers
	case "failing":
		def, run = crashFailing, withFastRetries(run)
	}
	r, err := NewRunner(c.Pool, c.Store.Log(), run, def)
	if err != nil {
		return err
	}
	fmt.Println("running")
	return r.Run(ctx)
}

// batchReporter prints the outcome of the batch that was in progress when a frozen process resumed. After that line, the
// batch has either committed or failed.
type batchReporter struct {
	eventstore.NopObserver
	armed atomic.Bool
}

const batchLine = "batch: "

func (b *batchReporter) arm() { b.armed.Store(true) }

func (b *batchReporter) ObserveBatch(o eventstore.BatchObservation) {
	if b.armed.CompareAndSwap(true, false) {
		fmt.Println(batchLine + strings.ReplaceAll(fmt.Sprint(o.Err), "\n", " "))
	}
}

func (w *fixture) spawn(t *testing.T, role, at, opts string) *livetest.Process {
	t.Helper()
	return livetest.Spawn(t, livetest.Child{DB: w.pool, Role: role, At: at, Options: opts})
}
