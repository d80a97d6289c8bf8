package logtail

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/command/protocol"
	"github.com/daybook-go/daybook/internal/store/pagesize"
)

// newOutbox returns a log in which every event is also a message, on the topic that its type names.
func newOutbox() *fakeLog {
	l := newLog()
	l.ReadWithRows = func(ctx context.Context, after int64, _ eventstore.Filter, limit int, q RowQuery) (protocol.Page, Rows, error) {
		page, err := l.read(ctx, after, eventstore.Filter{Types: q.Topics}, limit)
		rows := Rows{Complete: true}
		for _, e := range page.Events {
			rows.List = append(rows.List, Row{eventstore.OutboxMessage{RecordedEvent: e, Topic: e.Type}, e.Position.Ordinal(), true})
		}
		return protocol.Page{Through: page.Through}, rows, err
	}
	return l
}

type topicReader struct {
	log *fakeLog
	ctx context.Context
	q   protocol.OutboxQuery
}

// subscribe returns one follower per topic. Each has read the empty log.
func (l *fakeLog) subscribe(t *testing.T, topics ...string) (all []*topicReader) {
	for _, topic := range topics {
		all = append(all, &topicReader{l, Follow(t.Context()), protocol.OutboxQuery{Topic: topic, Limit: fetchEvents}})
	}
	for _, r := range slices.Concat(all, all) {
		r.next()
	}
	return all
}

func (r *topicReader) next() ([]eventstore.OutboxMessage, bool) {
	page, ok := r.log.ReadTopic(r.ctx, r.q)
	if ok {
		r.q.After = page.Through
	}
	return page.Messages, ok
}

func TestThrottledFollowerWakesOnlyForItsTopic(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newOutbox()
		all := l.subscribe(t, "busy", "rare")
		publish := func(topic string) {
			l.append(topic, 1)
			all[0].next()
			synctest.Wait()
		}
		rare, began := all[1], time.Now()
		publish("busy")
		rare.next()
		woken := make(chan bool, 1)
		go func() { l.rest(rare.ctx, rare.q.After.Ordinal()); woken <- true }()
		if publish("busy"); len(woken) > 0 {
			t.Error("the follower woke for a message of another topic")
		}
		if publish("rare"); len(woken) == 0 || time.Since(began) > 0 {
			t.Error("the follower did not wake at once for a message of its topic")
		}
	})
}

func TestFollowersOfATopicGetTheirOwnCopies(t *testing.T) {
	l := newOutbox()
	all := l.subscribe(t, "a", "a")
	l.append("a", 1)
	for _, r := range all {
		got, _ := r.next()
		if len(got) != 1 || string(got[0].Data) != "data" || got[0].Metadata.Headers["h"] != "v" {
			t.Fatalf("got %+v, want the message as it was stored", got)
		}
		clear(got[0].Data)
		clear(got[0].Metadata.Headers)
	}
}

func TestEvictedMessagesAreNotSkipped(t *testing.T) {
	for _, size := range []int{1, 4000} {
		l := newOutbox()
		l.payload = string(make([]byte, size))
		all := l.subscribe(t, "a", "a")
		for range 10 {
			l.append("a", 500)
			if got, _ := all[0].next(); len(got) != 500 {
				t.Fatalf("the fast follower got %d messages, want 500", len(got))
			}
		}
		if b := l.buffer.rows; len(b.list) > maxRows || b.bytes > pagesize.Bytes {
			t.Errorf("the buffer holds %d rows of %d bytes", len(b.list), b.bytes)
		}
		if got, ok := all[1].next(); ok {
			t.Errorf("the slow follower got %d messages from the buffer, want it to read for itself", len(got))
		}
	}
}
