package retry_test

import (
	"container/heap"
	"errors"
	"fmt"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/worker/retry"
	"github.com/daybook-go/daybook/internal/worker/retry/retrytest"
)

// worker simulates a consumer's failure handling on a fake clock. Handling takes no time, so every delay comes from the
// policy, the budget or an outage.
type worker struct {
	policy   retry.Policy
	budget   *retry.Budget
	outage   backoff.Exponential
	classify eventstore.Classifier
	handle   func(m message, attempt int, now time.Time) error
	random   func(m message, failed int) float64
	blocking bool // a deliberate defect: the whole worker sleeps during a retry delay

	now   time.Time
	ready taskHeap
	keys  map[int]*keyQueue
	order int

	tally              *retrytest.Tally
	log                []attempt
	postponed          int
	parked             []*keyQueue
	longestOutageDelay time.Duration
	lastAttempts       map[int]attempt
}

type message struct {
	id, key int
	arrives time.Time
}

// attempt records one call of the handler.
type attempt struct {
	message message
	number  int
	at      time.Time
	first   bool
}

// keyQueue holds the messages of one key in order. Only the first is attempted, and failed counts its failures.
type keyQueue struct {
	queue    []message
	failed   int
	attempts map[int]int // by message ID, including redrives
	parked   bool
}

type task struct {
	due     time.Time
	order   int
	kq      *keyQueue
	arrival *message
}

type taskHeap []task

func (q taskHeap) Len() int { return len(q) }
func (q taskHeap) Less(i, j int) bool {
	return q[i].due.Before(q[j].due) || q[i].due.Equal(q[j].due) && q[i].order < q[j].order
}
func (q taskHeap) Swap(i, j int) { q[i], q[j] = q[j], q[i] }
func (q *taskHeap) Push(x any)   { *q = append(*q, x.(task)) }
func (q *taskHeap) Pop() any {
	last := (*q)[len(*q)-1]
	*q = (*q)[:len(*q)-1]
	return last
}

func newWorker(seed uint64) *worker {
	return &worker{
		budget: new(retry.Budget), now: start, keys: map[int]*keyQueue{}, tally: new(retrytest.Tally),
		classify: func(error) eventstore.FailureKind { return eventstore.Transient },
		handle:   func(m message, attempt int, _ time.Time) error { return retrytest.Handle(seed, m.id, attempt) },
		random:   func(m message, failed int) float64 { return retrytest.Random(seed+1e6, m.id, failed) },
	}
}

func (w *worker) schedule(due time.Time, kq *keyQueue, m *message) {
	w.order++
	heap.Push(&w.ready, task{due, w.order, kq, m})
}

func (w *worker) arrive(messages ...message) {
	for _, m := range messages {
		w.schedule(m.arrives, nil, &m)
	}
}

// run processes the tasks that are due before end, for at most a million steps.
func (w *worker) run(end time.Time) error {
	for range 1_000_000 {
		if len(w.ready) == 0 || !w.ready[0].due.Before(end) {
			return nil
		}
		if due := w.ready[0].due; due.After(w.now) {
			w.now = due
		}
		next := heap.Pop(&w.ready).(task)
		if next.arrival == nil {
			w.try(next.kq)
			continue
		}
		kq := w.keys[next.arrival.key]
		if kq == nil {
			kq = &keyQueue{attempts: map[int]int{}}
			w.keys[next.arrival.key] = kq
		}
		kq.queue = append(kq.queue, *next.arrival)
		if len(kq.queue) == 1 && !kq.parked {
			w.schedule(w.now, kq, nil)
		}
	}
	return errors.New("the simulation did not finish in a million steps")
}

// try attempts the first message of a key, unless the budget postpones it.
func (w *worker) try(kq *keyQueue) {
	m := kq.queue[0]
	if kq.failed == 0 {
		w.budget.RecordFirstAttempts(w.now, 1)
	} else if ok, wait := w.budget.AllowRetry(w.now); !ok {
		w.postponed++
		w.schedule(w.now.Add(wait), kq, nil)
		return
	}
	number := kq.attempts[m.id] + 1
	w.log = append(w.log, attempt{m, number, w.now, kq.failed == 0})
	err := w.handle(m, number, w.now)
	kind := eventstore.Transient
	if err != nil {
		kind = w.classify(err)
	}
	if err != nil && kind == eventstore.Environment {
		w.schedule(w.now, kq, nil)
		wait := w.outage.Next()
		w.now, w.longestOutageDelay = w.now.Add(wait), max(w.longestOutageDelay, wait)
		return
	}
	w.outage.Reset()
	kq.attempts[m.id] = number
	if err == nil {
		w.tally.Delivered(m.id, kq.failed+1, w.now.Sub(m.arrives))
		kq.queue, kq.failed = kq.queue[1:], 0
		if len(kq.queue) > 0 {
			w.schedule(w.now, kq, nil)
		}
		return
	}
	kq.failed++
	if kind == eventstore.Permanent || w.policy.Exhausted(kq.failed) {
		w.tally.Parked(m.id, kq.failed, w.now.Sub(m.arrives))
		kq.parked = true
		w.parked = append(w.parked, kq)
		return
	}
	pause := w.policy.Delay(kq.failed, func() float64 { return w.random(m, kq.failed) })
	if w.blocking {
		w.now = w.now.Add(pause)
		pause = 0
	}
	w.schedule(w.now.Add(pause), kq, nil)
}

// redrive gives parked messages a new round of attempts and starts a new tally, as if they had just arrived.
func (w *worker) redrive() {
	parked := w.parked
	w.parked, w.tally = nil, new(retrytest.Tally)
	for _, kq := range parked {
		kq.parked, kq.failed = false, 0
		for i := range kq.queue {
			kq.queue[i].arrives = w.now
		}
		w.schedule(w.now, kq, nil)
	}
}

// makeMessages returns n messages that arrive gap apart, assigned to keys in rotation.
func makeMessages(n, keys int, gap time.Duration) []message {
	messages := make([]message, n)
	for i := range messages {
		messages[i] = message{i, i % keys, start.Add(time.Duration(i) * gap)}
	}
	return messages
}

// checkOrder verifies that the messages of each key reached the handler in order.
func checkOrder(log []attempt) error {
	last := map[int]int{}
	for _, a := range log {
		if before, ok := last[a.message.key]; ok && a.message.id < before {
			return fmt.Errorf("key %d: message %d after %d", a.message.key, a.message.id, before)
		}
		last[a.message.key] = a.message.id
	}
	return nil
}
