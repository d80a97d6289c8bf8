package main

import (
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/outbox"
)

type headCounter struct {
	message.Publisher
	heads, events atomic.Int64
}

func (c *headCounter) Publish(topic string, messages ...*message.Message) error {
	for _, m := range messages {
		if m.Metadata[outbox.HeaderKind] == string(outbox.KindHead) {
			c.heads.Add(1)
		} else {
			c.events.Add(1)
		}
	}
	return c.Publisher.Publish(topic, messages...)
}

// The relay sends at most one head message per event, however often a busy machine pauses the import.
// outbox.TestHeadCounts checks the limits at fixed rates.
func TestImportSendsFewHeads(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	s, _ := newShell(t)
	counter, stderr := &headCounter{}, newOutput()
	p := program{stdout: newOutput(), stderr: stderr, now: time.Now, databaseURL: s.url, wrapBroker: func(b broker) broker {
		counter.Publisher = b.Publisher
		return broker{counter, b.Subscriber}
	}}
	if code := p.run(t.Context(), []string{"import", oneByOne, longJournal(t)}); code != 0 {
		t.Fatalf("exit code %d:\n%s", code, stderr)
	}
	heads, events := counter.heads.Load(), counter.events.Load()
	t.Logf("%d heads for %d events", heads, events)
	if events == 0 || heads > events {
		t.Error("want at most one head per event")
	}
}
