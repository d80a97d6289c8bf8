package inbox

import (
	"testing"
	"time"

	"github.com/daybook-go/daybook/outbox"
)

func TestStartAtHeadNeedsNoHeadForRecentMessages(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	cfg := w.config()
	cfg.StartAt = AtHead
	w.broker.send(events(w.pub.several(2, func(i int) int { return i }))...)
	want := w.pub.several(9, func(i int) int { return i % 3 })
	for _, m := range events(want) {
		m.Metadata[outbox.HeaderTime] = time.Now().Add(time.Hour).Format(time.RFC3339)
		w.broker.send(m)
	}
	w.start(w.inbox(cfg, write))
	w.exact(want)
	w.drained()
}
