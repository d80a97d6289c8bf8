package apptest

import (
	"sync"
	"sync/atomic"
	"testing"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
)

// Gate stops folds in the middle of the log, so that a test can act during a rebuild.
type Gate struct {
	from    int64
	waiting atomic.Int64
	opened  chan struct{}
	// Open lets all folds pass, from now on.
	Open func()
}

// NewGate returns a gate that stops the events from a position on. It opens at the latest when the test ends.
func NewGate(t *testing.T, from int64) *Gate {
	g := &Gate{from: from, opened: make(chan struct{})}
	g.Open = sync.OnceFunc(func() { close(g.opened) })
	go func() {
		<-t.Context().Done()
		g.Open()
	}()
	return g
}

// Pass is called by a fold, with the position of its event.
func (g *Gate) Pass(at eventstore.Position) {
	if at.Ordinal() >= g.from {
		g.waiting.Add(1)
		<-g.opened
	}
}

// Await waits until n folds have come to the gate.
func (g *Gate) Await(t *testing.T, n int) {
	t.Helper()
	livetest.Eventually(t, "the folds come to the gate", func() bool { return g.waiting.Load() >= int64(n) })
}
