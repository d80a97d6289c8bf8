package commands

import (
	"cmp"
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/pg/pagesize"
	"github.com/daybook-go/daybook/outbox/commands/internal/fair"
)

// Reading pauses at these limits. Beyond half of them only the first command of each key is buffered.
const (
	maxBuffered      = 10_000
	maxBufferedBytes = 32 << 20
)

// keyQueues holds the unfinished commands of each partition key. It does no I/O and is not safe for concurrent use.
type keyQueues struct {
	depth        int // commands buffered per key
	keys         map[string]*keyQueue
	ready        []*keyQueue             // keys whose first command can start, sorted by rank
	sagaKeys     map[uuid.UUID]*keyQueue // the queue of each buffered saga command, by command ID
	turn         int64                   // counts the keys that have become ready
	count, bytes int

	maxBuffered, maxUnordered int
	now                       func() time.Time // the retry clock
	timed                     []*keyQueue      // keys that wait for a retry or a deadline, sorted by due
	limiters                  limiters
	retrying                  map[*entry]retryState // a copy of entry.retry, which a worker may be changing
	backlogs                  map[backlogID]*backlog

	shares fair.Shares
	paused []*keyQueue // the keys of paused tenants
}

// keyQueue holds the buffered commands of one partition key, in order.
type keyQueue struct {
	name      string
	partition int
	tenant    string
	share     *fair.Share // of its entries
	entries   []*entry
	// The key's commands in the position range [from, through] did not fit and must be read again. from is 0 if there
	// are none.
	from, through int64
	unordered     bool // the range belongs to a backlog

	line *[]*keyQueue // the ready list that holds the key, if any: that of the keyQueues or of a limiter
	due  time.Time    // set while the key is in keyQueues.timed

	urgency int       // of its most urgent command
	rank    int64     // the ready key with the lowest rank runs first
	since   time.Time // when it became ready
}

func newKeyQueues(depth int) keyQueues {
	return keyQueues{
		depth: depth, keys: map[string]*keyQueue{}, sagaKeys: map[uuid.UUID]*keyQueue{}, maxBuffered: maxBuffered, maxUnordered: maxUnordered,
		now: time.Now, retrying: map[*entry]retryState{}, backlogs: map[backlogID]*backlog{},
	}
}

// saturated reports whether reading more would exceed the limits or only add to the commands that wait for a worker.
// Tenants have their own limits for the latter.
func (q *keyQueues) saturated() bool {
	return len(q.ready) >= q.depth && len(q.shares.All) == 0 || q.full()
}

func (q *keyQueues) full() bool {
	return max(q.count, len(q.keys)) >= q.maxBuffered || q.bytes >= maxBufferedBytes
}

func (q *keyQueues) add(e *entry) {
	if e.tenant == "" || e.event.Version > 0 { // a misrouted event cannot be read again
		q.place(e)
	} else if q.shares.Admit(e.tenant, &e.event, q.usage()) {
		q.place(e)
		q.shares.Release(q.shares.Of(e.tenant))
	}
}

// place buffers a command, or adds it to the unread range of its key or type.
func (q *keyQueues) place(e *entry) {
	if e.unordered && q.leaveUnread(e) {
		return
	}
	k := q.keyOf(e)
	crowded := len(k.entries) >= q.depth || q.count >= q.maxBuffered/2 || q.bytes >= maxBufferedBytes/2
	if k.from != 0 || len(k.entries) > 0 && crowded && !e.unordered {
		k.from, k.through = cmp.Or(k.from, e.position()), e.position()
		return
	}
	q.buffer(k, e)
}

// keyOf returns the queue of a command's key, and creates it if necessary.
func (q *keyQueues) keyOf(e *entry) *keyQueue {
	name := e.event.PartitionKey
	if e.event.Version > 0 { // a misrouted event needs no order, and cannot be read again by key
		name = "\x00" + e.event.Position.String()
	} else if e.unordered { // a call shares its target with its undo, which may be buffered first
		name = e.command.ID.String()
	}
	k := q.keys[name]
	if k == nil {
		k = &keyQueue{name: name, partition: e.event.Partition, tenant: e.tenant}
		q.keys[name] = k
	}
	return k
}

func (q *keyQueues) buffer(k *keyQueue, e *entry) {
	e.key, k.entries = k, append(k.entries, e)
	if e.fromSaga {
		q.sagaKeys[e.command.ID] = k
	}
	if len(k.entries) > 1 { // the stored failures are those of an earlier copy of the command
		e.retry = retryState{}
	} else if e.retry.failures > 0 {
		q.retrying[e] = e.retry
	}
	if e.unordered {
		q.countUnordered(backlogOf(e), 1)
	}
	if e.tenant != "" {
		e.share = q.shares.Of(e.tenant)
		k.share, e.share.Since = e.share, cmp.Or(e.share.Since, e.event.RecordedAt)
		e.share.Count, e.share.Bytes = e.share.Count+1, e.share.Bytes+pagesize.Of(&e.event)
	}
	q.count++
	q.bytes += pagesize.Of(&e.event)
	if len(k.entries) == 1 {
		q.enqueue(k)
	} else if e.urgency() < k.urgency && q.unlist(k) {
		q.enqueue(k)
	}
}

// enqueue makes a key ready or lets it wait, or forgets it if it has no commands. Ready keys are served round-robin. Each level of
// urgency moves a key ahead by only depth places, so no class starves. An undo waits for the command that it undoes,
// whose handler may have external effects.
func (q *keyQueues) enqueue(k *keyQueue) {
	if len(k.entries) == 0 {
		if k.from == 0 {
			delete(q.keys, k.name)
		}
		return
	}
	if undo := k.entries[0]; undo.fromSaga {
		if original := q.sagaKeys[undo.command.Undoes].find(undo.command.Undoes); original != nil && original.position() < undo.position() {
			original.undos = append(original.undos, k)
			return
		}
	}
	k.urgency = slices.MinFunc(k.entries, func(x, y *entry) int { return x.urgency() - y.urgency() }).urgency()
	q.turn++
	k.rank, k.since = q.turn+int64(k.urgency*q.depth), time.Now()
	if k.line = q.lineFor(k); k.line != nil {
		i, _ := slices.BinarySearchFunc(*k.line, k.rank, func(k *keyQueue, rank int64) int { return cmp.Compare(k.rank, rank) })
		*k.line = slices.Insert(*k.line, i, k)
	}
	if k.line == &q.ready && k.share != nil {
		k.share.Ready++
	}
}

// take returns the first command of the i-th ready key. The key waits until that command is removed.
func (q *keyQueues) take(i int) *entry {
	k := q.ready[i]
	q.unlist(k)
	return k.entries[0]
}

// remove drops a command that take returned.
func (q *keyQueues) remove(e *entry) {
	k := e.key
	k.entries[0], k.entries = nil, k.entries[1:]
	q.release(e)
	if e.fromSaga {
		next := k.find(e.command.ID)
		if next == nil {
			delete(q.sagaKeys, e.command.ID)
		} else if e.result != nil && e.result.stored && e.result.state == bus.OperationDone {
			next.copyResult = e.result
		}
	}
	q.enqueue(k)
	for _, waiting := range e.undos {
		q.enqueue(waiting)
	}
}

// release frees the part of the buffer that a command occupies.
func (q *keyQueues) release(e *entry) {
	delete(q.retrying, e)
	if e.unordered {
		q.countUnordered(backlogOf(e), -1)
	}
	q.count--
	q.bytes -= pagesize.Of(&e.event)
	if e.share != nil {
		e.share.Count, e.share.Bytes = e.share.Count-1, e.share.Bytes-pagesize.Of(&e.event)
		q.shares.Release(e.share)
	}
}

// find returns the first buffered command with an ID, or nil. k may be nil.
func (k *keyQueue) find(id uuid.UUID) *entry {
	for i := 0; k != nil && i < len(k.entries); i++ {
		if k.entries[i].command.ID == id {
			return k.entries[i]
		}
	}
	return nil
}

// drained returns copies of the keys that need a refill.
func (q *keyQueues) drained() (keys []keyQueue) {
	for _, k := range q.keys {
		if len(k.entries) == 0 {
			keys = append(keys, *k)
		}
	}
	return keys
}

// refill buffers entries, which are the unfinished commands of a drained key up to the position through.
func (q *keyQueues) refill(name string, entries []*entry, through int64) {
	k := q.keys[name]
	if k.from = through + 1; k.from > k.through {
		k.from = 0
	}
	if k.from == 0 && len(entries) == 0 {
		delete(q.keys, name)
	}
	for _, e := range entries {
		q.buffer(k, e)
	}
}

// unfinished returns, for each key and unread range, the position of its first command without a result. The checkpoint must stay before
// these positions.
func (q *keyQueues) unfinished() []eventstore.Mark {
	marks := make([]eventstore.Mark, 0, len(q.keys))
	for _, k := range q.keys {
		first := k.from
		if i := slices.IndexFunc(k.entries, func(e *entry) bool { return e.result == nil }); i >= 0 {
			first = k.entries[i].position()
		}
		if first != 0 {
			marks = append(marks, eventstore.Mark{Partition: k.partition, Position: eventstore.PositionAt(first)})
		}
	}
	for _, b := range q.backlogs {
		for partition, unread := range b.unread {
			marks = append(marks, eventstore.Mark{Partition: partition, Position: eventstore.PositionAt(unread.from)})
		}
	}
	for _, s := range q.shares.All {
		for partition, unread := range s.Unread {
			marks = append(marks, eventstore.Mark{Partition: partition, Position: eventstore.PositionAt(unread.From)})
		}
	}
	return marks
}
