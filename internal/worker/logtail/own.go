package logtail

import (
	"slices"

	"github.com/daybook-go/daybook/eventstore"
)

// Mark is the end of the buffer before a transaction of this process commits. The zero Mark extends nothing.
//
// All positions up to the end are final, so the transaction's positions follow it. If they follow without a gap, the log
// is final up to the last of them too, and the buffer can take the transaction's rows without a fetch.
type Mark struct {
	buffer *buffer
	// Through is the last position of the buffer.
	Through int64
}

// Mark returns the end of the buffer. It reports false if a fetch is running or due, or if topic is set and has no
// follower.
func (t *Tail) Mark(topic string) (Mark, bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	b := t.buffer
	if b == nil || !b.atRest() || b.through < t.Head() || topic != "" && !slices.Contains(b.rows.topics, topic) {
		return Mark{}, false
	}
	return Mark{buffer: b, Through: b.through}, true
}

// atRest reports whether no fetch is running, and no unknown outbox row can extend past the end of b.
func (b *buffer) atRest() bool {
	return b.fetching == nil && (len(b.rows.topics) == 0 || b.rows.joined)
}

// Extend adds the committed events or messages at the positions that directly follow m, one for each position. It
// reports false and adds nothing if the buffer has changed since m. In particular, a follower never gets rows whose
// transaction began to commit before its first read.
func (t *Tail) Extend(m Mark, events []eventstore.RecordedEvent, messages []Row) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	b := t.buffer
	if b == nil || b != m.buffer || b.through != m.Through || !b.atRest() {
		return false
	}
	t.commits++
	b.add(eventstore.Page{Events: events, Through: eventstore.PositionAt(m.Through + int64(len(events)+len(messages)))})
	if len(b.rows.topics) > 0 {
		b.rows.add(Rows{List: messages, Complete: true}, b.through)
	}
	t.wakeAfterFetch(b, m.Through)
	return true
}
