package commands

import (
	"cmp"
	"maps"
	"slices"
)

// maxUnordered is the number of unordered commands that are buffered per type.
const maxUnordered = 2000

// backlog tracks the commands of one type and tenant that need no order: those without a target, and the calls of sagas. Each has a
// key of its own, so those that wait for a retry or a limit could fill the buffer and pause the reading of all types.
// The excess stays in the outbox instead.
//
// An undo can overtake an original that is still there. The original is then refused, because its saga row is closed.
type backlog struct {
	buffered int
	// unread holds a position range per partition. The name of a range is the command type, and it has no entries.
	unread map[int]*keyQueue
}

type backlogID struct{ tenant, commandType string }

func backlogOf(e *entry) backlogID { return backlogID{e.tenant, e.command.Type} }

// hasRoom reports whether n more commands of b may be buffered. Beyond half of the buffer, a type gets only a few.
func (q *keyQueues) hasRoom(b *backlog, n int) bool {
	return b.buffered == 0 ||
		b.buffered+n <= q.maxUnordered && q.bytes < maxBufferedBytes/2 && (q.count < q.maxBuffered/2 || b.buffered < q.depth)
}

// leaveUnread records the position of an unordered command, unless it can be buffered. It reports whether it did.
func (q *keyQueues) leaveUnread(e *entry) bool {
	b, partition := q.backlogs[backlogOf(e)], e.event.Partition
	if b == nil {
		return false
	}
	if reserved := min(len(b.unread), 1) * q.backlogPage(); b.unread[partition] == nil && q.hasRoom(b, reserved+1) { // older commands go first
		return false
	}
	if b.unread[partition] == nil {
		b.unread[partition] = &keyQueue{name: e.command.Type, partition: partition, tenant: e.tenant, from: e.position(), unordered: true}
	}
	b.unread[partition].through = e.position()
	return true
}

// countUnordered adds n to the buffered commands of a type.
func (q *keyQueues) countUnordered(id backlogID, n int) {
	b := q.backlogs[id]
	if b == nil {
		b = &backlog{unread: map[int]*keyQueue{}}
		q.backlogs[id] = b
	}
	if b.buffered += n; b.buffered == 0 && len(b.unread) == 0 {
		delete(q.backlogs, id)
	}
}

// backlogPage returns the number of commands that are read from a backlog at once.
func (q *keyQueues) backlogPage() int { return min(q.depth, q.maxUnordered/4+1) }

// dueBacklogs returns a copy of the oldest range of each type that has room for a page.
func (q *keyQueues) dueBacklogs() (ranges []keyQueue) {
	for _, b := range q.backlogs {
		if len(b.unread) > 0 && q.hasRoom(b, q.backlogPage()) {
			ranges = append(ranges, *slices.MinFunc(slices.Collect(maps.Values(b.unread)), func(x, y *keyQueue) int { return cmp.Compare(x.from, y.from) }))
		}
	}
	return ranges
}

// refillBacklog buffers entries, which are the unfinished commands of a range up to the position through.
func (q *keyQueues) refillBacklog(read keyQueue, entries []*entry, through int64) {
	id := backlogID{read.tenant, read.name}
	unread := q.backlogs[id].unread
	if unread[read.partition].from = through + 1; through >= unread[read.partition].through {
		delete(unread, read.partition)
	}
	for _, e := range entries {
		q.buffer(q.keyOf(e), e)
	}
	q.countUnordered(id, 0)
}
