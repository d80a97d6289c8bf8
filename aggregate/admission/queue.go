package admission

import (
	"container/list"
	"time"
)

// waiter is a queued request. Its decision is written under the gate's lock before decided is closed, and is read only
// afterwards.
type waiter struct {
	class      Class
	tenant     string
	enqueuedAt time.Time
	expiresAt  time.Time // enqueuedAt plus the maximum wait of the class
	deadline   time.Time // the deadline of the caller's context, or zero
	decided    chan struct{}
	decision   decision

	queue   *tenantQueue  // nil once the waiter has left the queue
	element *list.Element // in queue.waiting
}

// classQueue holds the waiters of one class. It serves tenants round-robin, and the waiters of each tenant in arrival
// order. It is not safe for concurrent use.
type classQueue struct {
	count    int
	rotation list.List // of *tenantQueue; the front is served next
	tenants  map[string]*tenantQueue
}

// tenantQueue holds the waiters of one tenant. It is deleted when it becomes empty.
type tenantQueue struct {
	tenant  string
	element *list.Element
	waiting list.List // of *waiter
}

func (q *classQueue) push(w *waiter) {
	t := q.tenants[w.tenant]
	if t == nil {
		t = &tenantQueue{tenant: w.tenant}
		t.element = q.rotation.PushBack(t)
		if q.tenants == nil {
			q.tenants = make(map[string]*tenantQueue)
		}
		q.tenants[w.tenant] = t
	}
	w.queue, w.element = t, t.waiting.PushBack(w)
	q.count++
}

// next returns the waiter to admit next without removing it, or nil if the queue is empty.
func (q *classQueue) next() *waiter {
	front := q.rotation.Front()
	if front == nil {
		return nil
	}
	return front.Value.(*tenantQueue).waiting.Front().Value.(*waiter)
}

// removeAndRotate removes an admitted waiter and moves its tenant to the back of the rotation.
func (q *classQueue) removeAndRotate(w *waiter) {
	q.rotation.MoveToBack(w.queue.element)
	q.remove(w)
}

func (q *classQueue) remove(w *waiter) {
	t := w.queue
	t.waiting.Remove(w.element)
	if t.waiting.Len() == 0 {
		q.rotation.Remove(t.element)
		delete(q.tenants, t.tenant)
	}
	w.queue, w.element = nil, nil
	q.count--
}

// longest returns the tenant with the most waiters, or nil if the queue is empty. In a tie it returns the tenant that
// is served last.
func (q *classQueue) longest() *tenantQueue {
	var found *tenantQueue
	for e := q.rotation.Front(); e != nil; e = e.Next() {
		if t := e.Value.(*tenantQueue); found == nil || t.waiting.Len() >= found.waiting.Len() {
			found = t
		}
	}
	return found
}

func (t *tenantQueue) newest() *waiter { return t.waiting.Back().Value.(*waiter) }

func (q *classQueue) countOf(tenant string) int {
	if t := q.tenants[tenant]; t != nil {
		return t.waiting.Len()
	}
	return 0
}
