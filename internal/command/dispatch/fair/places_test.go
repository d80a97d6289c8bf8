package fair

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/daybook-go/daybook/internal/command/dispatch/queue"
)

// newCallingWorld has 64 workers and 1,000 places. Only the type "post" does not call out.
func newCallingWorld() *world {
	w := newWorld(64)
	w.cfg.Places, w.cfg.CallsOut = 1000, func(commandType string) bool { return commandType != "post" }
	return w
}

// answerFor keeps a backlog in a line, and answers its commands after 200 ms. It returns how many it leaves running. Call
// it in a bubble of package synctest.
func (w *world) answerFor(l *Line[int], waves int) int {
	others := len(w.running)
	for w.send(l, 2000); waves > 0; waves-- {
		time.Sleep(200 * time.Millisecond)
		wave := w.running[others:]
		for _, ticket := range wave {
			ticket.Answered = true
			w.Finish(ticket)
		}
		w.running = w.running[:others]
		w.send(l, len(wave))
	}
	return len(w.running) - others
}

func TestTypesThatHangLeavePlacesToTheOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newCallingWorld()
		var got []int
		for n := range 3 {
			line := w.line(fmt.Sprint("call", n), "", queue.Normal)
			w.answerFor(line, 80)
			got = append(got, line.Lane.commandType.placed)
		}
		if want := "[750 188 47]"; fmt.Sprint(got) != want {
			t.Errorf("three types that hang in turn keep %v places, want %s", got, want)
		}
	})
}

func TestCallsOnPlacesLeaveTheWorkersFree(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newCallingWorld()
		charge := w.line("charge", "", queue.Normal)
		w.answerFor(charge, 30)
		for len(charge.items) > 0 {
			w.Remove(charge, charge.items[0])
		}
		for _, ticket := range w.running {
			ticket.Answered = true
			w.Finish(ticket)
		}
		if calls, posts := w.send(charge, 500), w.send(w.line("post", "", queue.Normal), 500); calls != 500 || posts != 64 {
			t.Errorf("%d calls and %d other commands started, want 500 and 64", calls, posts)
		}
	})
}

func TestOnlyWorkersServeDecisionsAndAWatchedProcess(t *testing.T) {
	for _, commandType := range []string{"post", "charge"} {
		synctest.Test(t, func(t *testing.T) {
			w := newCallingWorld()
			w.WorkersOnly = commandType == "charge"
			if got := w.answerFor(w.line(commandType, "", queue.Normal), 30); got != 64 {
				t.Errorf("%d commands of type %s run, want 64", got, commandType)
			}
		})
	}
}
