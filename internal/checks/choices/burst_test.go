package choices_test

import (
	"runtime"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/daybook-go/daybook/internal/testkit/livetest"
)

// burst sends requests of distinct payers at once, and compares each result with the model's. The callers meet at the end
// of their first decision. The database is then held until all of them wait for a commit, or for each other.
func (w *workload) burst(requests []request) {
	var arrived atomic.Int64
	var running sync.WaitGroup
	proceed := make(chan struct{})
	release := sync.OnceFunc(func() { close(proceed) })
	defer release()
	defer w.decided.Clear()
	results := make([]error, len(requests))
	for i, r := range requests {
		meet := sync.OnceFunc(func() {
			arrived.Add(1)
			<-proceed
		})
		w.decided.Store(idOf(r.from), meet)
		running.Go(func() {
			_, results[i] = w.send(r)
			meet() // the command may have failed without a decision
		})
	}
	livetest.Eventually(w.t, "all callers have decided", func() bool { return arrived.Load() == int64(len(requests)) })
	func() {
		w.meter.hold.Lock()
		defer w.meter.hold.Unlock()
		release()
		livetest.Eventually(w.t, "all callers wait", callersWait)
	}()
	running.Wait()
	for i, r := range requests {
		w.settle(r, results[i])
	}
}

// callersWait reports whether no goroutine inside App.Send can run. Commands wait in several queues, which no API shows.
func callersWait() bool {
	stacks := make([]byte, 1<<20)
	stacks = stacks[:runtime.Stack(stacks, true)]
	for stack := range strings.SplitSeq(string(stacks), "\n\n") {
		header, _, _ := strings.Cut(stack, "\n")
		if strings.Contains(header, "[runn") && strings.Contains(stack, "(*App).Send") { // running or runnable
			return false
		}
	}
	return true
}
