package fair

import (
	"fmt"
	"testing"

	"github.com/daybook-go/daybook/internal/command/dispatch/queue"
)

// attempt offers one item of a receiver, and reports whether it ran.
func (w *world) attempt(l *Line[int], to queue.Receiver, answers bool) bool {
	w.items++
	key := fmt.Sprint(w.items)
	w.AddressOf = func(int) Address { return Address{Key: key, Declared: to} }
	w.Add(l, w.items)
	_, ticket, _ := w.Next(false)
	if ticket.Line == nil || ticket.Aside > 0 {
		return false
	}
	if !answers {
		w.Fail(l.Lane, ticket.Receiver, key, l.Kind != queue.Retry)
	}
	ticket.Answered = answers
	w.Finish(ticket)
	return true
}

func TestEachReceiverHasItsOwnBreakerAndBudget(t *testing.T) {
	for kind, want := range map[queue.Line]int{queue.Normal: Threshold, queue.Retry: 101} {
		w := newWorld(8)
		line := w.line("hook", "", kind)
		failed := 0
		for range 500 {
			if w.attempt(line, 1, false) {
				failed++
			}
		}
		if failed != want {
			t.Errorf("line %d: the dead receiver got %d calls, want %d", kind, failed, want)
		}
		if !w.attempt(line, 2, true) {
			t.Errorf("line %d: the other receiver is held", kind)
		}
	}
}

func TestManyFailingReceiversUseBoundedMemoryAndProbes(t *testing.T) {
	w := newWorld(8)
	line := w.line("hook", "", queue.Retry)
	for n := range 2 * maxReceivers {
		w.attempt(line, queue.Receiver(n+1), false)
	}
	if len(w.known) > maxReceivers || w.failing != len(w.known) || w.ProbeInterval() != maxProbeEvery {
		t.Errorf("got %d receivers, %d failing, and probes every %v", len(w.known), w.failing, w.ProbeInterval())
	}
}

func TestStemOf(t *testing.T) {
	for key, want := range map[string]string{
		"hook/acme/17": "hook/acme/", "acme-17": "acme-", "acme17": "acme", "acme:9f3c": "acme:", "17": "", "": "", "münchen/ä1": "münchen/",
		"acme-0198c5a2-7b1e-7c3d-9a4f-1b2c3d4e5f60": "acme-", "0198c5a2-7b1e-7c3d-9a4f-1b2c3d4e5f60": "",
	} {
		if got := stemOf(key); got != want {
			t.Errorf("stemOf(%q) = %q, want %q", key, got, want)
		}
	}
}
