package fair

import (
	"fmt"
	"testing"
	"time"

	"github.com/daybook-go/daybook/internal/command/dispatch/queue"
)

// world is a board with a stopped clock. Its items are numbers.
type world struct {
	*Board[int]
	now     time.Time
	items   int
	running []Ticket[int]
}

func newWorld(workers int) *world {
	w := &world{now: time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)}
	w.Board = NewBoard[int](Config{Workers: workers, Lead: 10, Now: func() time.Time { return w.now }})
	return w
}

func (w *world) line(commandType, tenant string, kind queue.Line) *Line[int] {
	return &w.Lane(queue.Lane{Type: commandType, Tenant: tenant}).Lines[kind]
}

// send adds n items to a line, starts all that can start, and returns how many those were.
func (w *world) send(l *Line[int], n int) (started int) {
	for range n {
		w.items++
		w.Add(l, w.items)
	}
	for {
		_, ticket, _ := w.Next(false)
		if ticket.Line == nil {
			return started
		}
		w.running = append(w.running, ticket)
		started++
	}
}

// replace finishes the oldest running item, and returns the line of the one that starts instead.
func (w *world) replace() *Line[int] {
	w.Finish(w.running[0])
	_, ticket, _ := w.Next(false)
	w.running = append(w.running[1:], ticket)
	return ticket.Line
}

func TestSlowTypesLeaveSpareWorkers(t *testing.T) {
	w := newWorld(64)
	var got []int
	for n := range 6 {
		got = append(got, w.send(w.line(fmt.Sprint("type", n), "", queue.Normal), 200))
	}
	if want := "[64 9 4 2 1 1]"; fmt.Sprint(got) != want {
		t.Errorf("six types that hang got %v workers, want %s", got, want)
	}
}

func TestTypeThatHangsForAllTenantsLeavesSpareWorkers(t *testing.T) {
	w := newWorld(64)
	for n := range 100 {
		w.send(w.line("charge", fmt.Sprint("tenant", n), queue.Normal), 100)
	}
	if w.send(w.line("post", "tenant0", queue.Normal), 1) != 1 {
		t.Errorf("another type found no worker, with %d busy", w.busy)
	}
}

func TestFreedWorkerGoesToWhoeverUsesFewer(t *testing.T) {
	for name, other := range map[string]queue.Lane{"type": {Type: "post", Tenant: "a"}, "tenant": {Type: "charge", Tenant: "b"}} {
		w := newWorld(8)
		w.send(w.line("charge", "a", queue.Normal), 100)
		line := w.line(other.Type, other.Tenant, queue.Normal)
		w.send(line, 100)
		for range 8 {
			w.Finish(w.running[0])
			w.running = w.running[1:]
			w.send(line, 0)
		}
		if line.Lane.running < 4 {
			t.Errorf("the other %s has %d of %d workers, want half", name, line.Lane.running, w.busy)
		}
	}
}

func TestClassGoesFirstButStarvesNoOther(t *testing.T) {
	w := newWorld(1)
	bulk, urgent := w.line("mail", "", queue.Bulk), w.line("mail", "", queue.Urgent)
	w.send(bulk, 100)
	w.send(urgent, 100)
	turns := map[*Line[int]]int{}
	for range 50 {
		turns[w.replace()]++
	}
	if turns[bulk] != 2 || turns[urgent] != 48 {
		t.Errorf("got %d urgent and %d bulk commands, want 48 and 2", turns[urgent], turns[bulk])
	}
}

func TestPlanSharesFreeWorkersAndChangesNothing(t *testing.T) {
	w := newWorld(8)
	w.send(w.line("charge", "a", queue.Normal), 2)
	for _, tenant := range []string{"a", "b", "paused"} {
		w.line("charge", tenant, queue.Normal).DueAt = w.now
	}
	w.line("charge", "paused", queue.Normal).Lane.Suspended = true
	w.line("charge", "b", queue.Retry).DueAt = w.now.Add(time.Minute)
	for range 2 {
		wants, wait := w.Plan(func(*Line[int]) bool { return true })
		keys := map[string]int{}
		for _, want := range wants {
			keys[want.Tenant] += want.Keys
		}
		if fmt.Sprint(keys) != "map[a:2 b:4]" || wait != time.Minute || w.busy != 2 {
			t.Errorf("got %v, a wait of %v and %d busy workers, want 2 for a, 4 for b, a minute and 2", keys, wait, w.busy)
		}
	}
}

func TestIdleLanesAreForgotten(t *testing.T) {
	w := newWorld(1)
	w.send(w.line("running", "a", queue.Normal), 1)
	w.line("stored", "b", queue.Normal).Lane.Stored = true
	w.line("idle", "c", queue.Normal)
	w.Forget(time.Now().Add(time.Hour))
	if len(w.Lanes) != 2 || len(w.tenants) != 2 || len(w.types) != 2 {
		t.Errorf("got %d lanes, %d tenants and %d types, want 2 of each", len(w.Lanes), len(w.tenants), len(w.types))
	}
}
