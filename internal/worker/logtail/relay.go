package logtail

import (
	"context"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/command/protocol"
	"github.com/daybook-go/daybook/internal/worker/demand"
)

// FollowOutbox is [FollowAt] for a relay, which reads all topics and publishes some partitions. Call it again when one of
// the relay's lease terms begins. Several goroutines may use the context.
func FollowOutbox(ctx context.Context, pace *demand.Pace, publishes Partitions) context.Context {
	return context.WithValue(ctx, followerKey{}, &follower{pace: pace, relays: true, publishes: publishes})
}

// ReadOutbox serves a relay from the commits in memory if they directly follow its position. Otherwise it calls read, and
// says whether ctx comes from [FollowOutbox].
func (t *Tail) ReadOutbox(ctx context.Context, q protocol.OutboxQuery, read func(relay bool) (protocol.OutboxPage, error)) (protocol.OutboxPage, error) {
	r := t.anyFollowerOf(ctx)
	whole := protocol.OutboxQuery{Partition: protocol.AllPartitions, After: q.After, Limit: q.Limit, PageBytes: q.PageBytes}
	if r == nil || !r.relays || q != whole {
		return read(false)
	}
	var err error
	head := t.Head()
	page := t.ownPage(ctx, r, q)
	if page.Through == q.After {
		page, err = read(true)
	} else {
		head = page.Through.Ordinal()
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	r.sawEnd = max(head, page.Through.Ordinal())
	r.notePage(q.After.Ordinal(), page.Through)
	return page, err
}

// ownPage returns a page that is not full. It ends at q.After if no commit in memory can begin it.
func (t *Tail) ownPage(ctx context.Context, r *follower, q protocol.OutboxQuery) protocol.OutboxPage {
	t.mu.Lock()
	defer t.mu.Unlock()
	if r.setFilter(noEvents, "") {
		t.reset(noEvents)
	}
	page := protocol.OutboxPage{Through: q.After}
	b := t.buffer
	b.own.trim()
	if b.own.after(q.After.Ordinal()) == nil {
		if !t.fetchCommits(ctx, b, q.After.Ordinal()) {
			return page
		}
		before := b.through
		t.takeOwn(b)
		t.wakeForRows(b, before)
	}
	own, size := &b.own, 0
	for c := own.after(q.After.Ordinal()); c != nil && c.After <= t.Head(); c = own.after(c.Last) {
		size += c.bytes
		if len(page.Messages)+len(c.Messages) >= q.Limit || q.PageBytes > 0 && size >= q.PageBytes {
			break
		}
		t.Final(c.After, c.Last)
		for _, m := range c.Messages {
			unshare(&m.RecordedEvent)
			page.Messages = append(page.Messages, m)
		}
		page.Through = eventstore.PositionAt(c.Last)
	}
	return page
}

// relayDue returns when a relay must read again: at once if it may have something to publish, and otherwise for its next
// checkpoint.
func (t *Tail) relayDue(s *sleeper) time.Time {
	switch {
	case t.messagesAfter(s.after, s.publishes) || t.unknownAfter(s.after) || !t.trustsHints():
		return time.Time{}
	case s.after < t.gapEnd:
		return t.gapDue
	}
	return s.pace.CheckpointDue(s.advancedAt)
}
