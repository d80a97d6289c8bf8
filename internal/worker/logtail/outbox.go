package logtail

import (
	"context"
	"slices"
	"sort"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/command/protocol"
	"github.com/daybook-go/daybook/internal/store/pagesize"
)

// The buffer holds at most maxRows outbox rows, and pagesize.Bytes of their messages.
const maxRows = 4096

// RowQuery selects the outbox rows that a fetch reads together with its events: those that begin in its page.
type RowQuery struct {
	Topics []string
	// Spanning also selects the rows that begin before the page and extend into it.
	Spanning bool
}

// Rows is the result of a [RowQuery].
type Rows struct {
	// List is in the order of first positions. It may continue beyond the page.
	List []Row
	// Complete reports that List has every selected row, except for those at or below Cleaned.
	Complete bool
	Cleaned  int64
}

// Row is an outbox row that covers the positions from Position to Last.
type Row struct {
	eventstore.OutboxMessage
	Last int64
	// Whole reports that the row is one message, with all its fields. Of other rows, only the topic and the positions
	// are known, and the topic's followers query the outbox themselves.
	Whole bool
}

// rowBuffer holds the outbox rows of topics that end after from and begin at or before buffer.through.
type rowBuffer struct {
	topics []string
	from   int64
	list   []Row // Last is raised to that of the preceding row, so that the list can be searched by it
	bytes  int
	joined bool // the last fetch was complete, so the rows that extend past it are known
}

// ReadTopic returns the messages of q.Topic after q.After, in all partitions. It reports false unless ctx comes from
// [Follow] and the buffer has all of them. The caller must then query the outbox, which also reports any error.
func (t *Tail) ReadTopic(ctx context.Context, q protocol.OutboxQuery) (page protocol.OutboxPage, ok bool) {
	r, after := t.followerOf(ctx), q.After.Ordinal()
	if r == nil {
		return page, false
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	b, _ := t.cover(ctx, r, after, noEvents, q.Topic, 1)
	if b == nil || after < b.rows.from {
		r.stayAwake()
		return page, false
	}
	page.Through = eventstore.PositionAt(b.through)
	size := 0
	for _, row := range b.rows.after(after) {
		if row.Topic != q.Topic || row.Whole && row.Position.Ordinal() <= after {
			continue
		}
		if !row.Whole {
			r.stayAwake()
			return protocol.OutboxPage{}, false
		}
		unshare(&row.RecordedEvent)
		page.Messages = append(page.Messages, row.OutboxMessage)
		if size += pagesize.Of(&row.RecordedEvent); len(page.Messages) == q.Limit || q.PageBytes > 0 && size >= q.PageBytes {
			page.Through = row.Position
			break
		}
	}
	r.notePage(after, page.Through)
	return page, true
}

// add appends the rows of a fetch that ended at through, and evicts the oldest rows beyond the limits.
func (b *rowBuffer) add(rows Rows, through int64) {
	if b.joined = rows.Complete; !b.joined {
		b.from, b.list, b.bytes = max(b.from, through), nil, 0
		return
	}
	b.from = max(b.from, rows.Cleaned)
	for _, row := range rows.List {
		if row.Position.Ordinal() > through {
			break
		}
		if n := len(b.list); n > 0 {
			row.Last = max(row.Last, b.list[n-1].Last)
		}
		b.list, b.bytes = append(b.list, row), b.bytes+pagesize.Of(&row.RecordedEvent)
	}
	for len(b.list) > maxRows || b.bytes > pagesize.Bytes {
		b.from = max(b.from, b.list[0].Last)
		b.bytes -= pagesize.Of(&b.list[0].RecordedEvent)
		clear(b.list[:1])
		b.list = b.list[1:]
	}
}

// addMessages appends those messages of a [Commit] whose topics have followers.
func (b *rowBuffer) addMessages(messages []eventstore.OutboxMessage, through int64) {
	rows := Rows{Complete: true}
	for _, m := range messages {
		if slices.Contains(b.topics, m.Topic) {
			rows.List = append(rows.List, Row{OutboxMessage: m, Last: m.Position.Ordinal(), Whole: true})
		}
	}
	b.add(rows, through)
}

func (b *rowBuffer) after(position int64) []Row {
	return b.list[sort.Search(len(b.list), func(i int) bool { return b.list[i].Last > position }):]
}

// mayHave reports whether topic may have messages after a position.
func (b *rowBuffer) mayHave(topic string, after int64) bool {
	return after < b.from || slices.ContainsFunc(b.after(after), func(row Row) bool { return row.Topic == topic })
}
