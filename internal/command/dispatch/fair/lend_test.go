package fair

import (
	"testing"

	"github.com/daybook-go/daybook/internal/command/dispatch/queue"
)

func TestLentWorkerRunsAnotherCommand(t *testing.T) {
	w := newWorld(2)
	line := w.line("charge", "", queue.Normal)
	w.send(line, 5)
	reclaim := w.Lend(&w.running[0])
	if got := w.send(line, 0); got != 1 {
		t.Errorf("%d commands started on a lent worker, want 1", got)
	}
	reclaim()
	w.Finish(w.running[0])
	if got := w.send(line, 0); got != 0 || w.busy != 2 {
		t.Errorf("%d more commands started and %d workers are busy, want 0 and 2", got, w.busy)
	}
}
