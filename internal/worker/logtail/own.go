package logtail

import (
	"slices"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/command/protocol"
	"github.com/daybook-go/daybook/internal/store/pagesize"
)

// Limits of the commits that a buffer remembers. The age is limited because a deletion may remove their rows.
const (
	maxOwnCommits = 128
	maxOwnBytes   = 1 << 20
	maxOwnAge     = time.Second
)

// Commit holds all rows of a transaction of this process that has filled the positions in (After, Last].
//
// If the log is final up to After, it is final up to Last too, and followers can take the rows without a query.
type Commit struct {
	After, Last int64
	// Events are in position order, and Messages in the order of an outbox page.
	Events   []eventstore.RecordedEvent
	Messages []eventstore.OutboxMessage
}

// Mark identifies the buffer before a transaction commits. The zero Mark passes nothing on.
type Mark struct {
	buffer *buffer
	// Through is the last position of the buffer.
	Through int64
}

// Mark reports false if the process has no follower.
func (t *Tail) Mark() (Mark, bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.buffer == nil {
		return Mark{}, false
	}
	return Mark{buffer: t.buffer, Through: t.buffer.through}, true
}

// MarkEnd is [Tail.Mark] for a transaction that must guess its positions. It reports false unless the topic has a
// follower, and the buffer is at the end of the log.
func (t *Tail) MarkEnd(topic string) (Mark, bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	b := t.buffer
	if b == nil || !b.atRest() || b.through < t.end || !slices.Contains(b.rows.topics, topic) {
		return Mark{}, false
	}
	return Mark{buffer: b, Through: b.through}, true
}

// atRest reports whether no fetch is running, and no unknown outbox row can extend past the end of b.
func (b *buffer) atRest() bool {
	return b.fetching == nil && (len(b.rows.topics) == 0 || b.rows.joined)
}

// PassOn is [Tail.Announce] for a commit of this process. Followers get its rows from memory once the log is final up to
// its start.
//
// It reports false and does nothing if the buffer was discarded since m. A follower thus never gets rows whose
// transaction began to commit before its first read, or before a failover.
func (t *Tail) PassOn(m Mark, c Commit, h Hint) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	b := t.buffer
	if b == nil || b != m.buffer {
		return false
	}
	b.own.add(c)
	before := b.through
	t.takeOwn(b)
	t.wakeForRows(b, before)
	t.announce(h)
	b.own.trim()
	return true
}

// takeOwn extends the buffer and the safe head by the commits that directly follow them.
func (t *Tail) takeOwn(b *buffer) {
	for c := b.own.after(b.through); c != nil && b.atRest(); c = b.own.after(c.Last) {
		t.Final(c.After, c.Last)
		page := protocol.Page{Through: eventstore.PositionAt(c.Last)}
		for _, e := range c.Events {
			if selects(&b.filter, e.Stream.Category, e.Type, e.Metadata.Headers) {
				page.Events = append(page.Events, e)
			}
		}
		b.add(page)
		b.rows.addMessages(c.Messages, c.Last)
	}
	for c := b.own.after(t.Head()); c != nil; c = b.own.after(c.Last) {
		t.Final(c.After, c.Last)
	}
}

// ownCommits holds the latest commits of this process, in the order of their arrival.
type ownCommits struct {
	list  []*ownCommit
	bytes int
}

type ownCommit struct {
	Commit
	at    time.Time
	bytes int
}

func (o *ownCommits) add(c Commit) {
	own := &ownCommit{Commit: c, at: time.Now()}
	for i := range c.Events {
		own.bytes += pagesize.Of(&c.Events[i])
	}
	for i := range c.Messages {
		own.bytes += pagesize.Of(&c.Messages[i].RecordedEvent)
	}
	o.list = append(o.list, own)
	o.bytes += own.bytes
}

func (o *ownCommits) trim() {
	for len(o.list) > 0 && (len(o.list) > maxOwnCommits || o.bytes > maxOwnBytes || o.list[0].expired()) {
		o.bytes -= o.list[0].bytes
		o.list[0] = nil
		o.list = o.list[1:]
	}
}

// after returns the commit that directly follows a position, or nil.
func (o *ownCommits) after(position int64) *ownCommit {
	for _, c := range slices.Backward(o.list) {
		if c.After == position && !c.expired() {
			return c
		}
	}
	return nil
}

func (c *ownCommit) expired() bool { return time.Since(c.at) > maxOwnAge }
