package projection

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
)

var (
	crashView     = counts("crashed")
	crashHandlers = logged("crash_log")
)

// child runs one projection in the process of a crash test. The roles "view", "handlers" and "failing" read the log.
func child(ctx context.Context, c livetest.Worker) error {
	if c.Role == crashStrict.Name || c.Role == crashCounts.Name {
		return followInChild(ctx, c)
	}
	if c.Role == drillRole {
		return drillWorker(ctx, c)
	}
	run := Config{Lease: c.Lease, BatchSize: c.BatchSize}
	var awake batchTeller
	run.Observer = &awake
	run.probe = livetest.SignalAt(c.At, awake.tell)
	var def Definition = crashView
	switch c.Role {
	case "handlers":
		def = crashHandlers
	case "failing":
		def, run = crashFailing, soon(run)
	}
	r, err := NewRunner(c.Pool, c.Store.Log(), run, def)
	if err != nil {
		return err
	}
	fmt.Println("running")
	return r.Run(ctx)
}

// batchTeller says what became of the batch that a process had in hand when it woke: it was committed or given up, and
// nothing of it is still to come.
type batchTeller struct {
	eventstore.NopObserver
	tells atomic.Bool
}

const batchLine = "batch: "

func (b *batchTeller) tell() { b.tells.Store(true) }

func (b *batchTeller) ObserveBatch(o eventstore.BatchObservation) {
	if b.tells.CompareAndSwap(true, false) {
		fmt.Println(batchLine + strings.ReplaceAll(fmt.Sprint(o.Err), "\n", " "))
	}
}

func (w *world) spawn(t *testing.T, what, at, opts string) *livetest.Process {
	t.Helper()
	return livetest.Spawn(t, livetest.Child{DB: w.pool, Role: what, At: at, Options: opts})
}
