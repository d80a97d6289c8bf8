package inbox

import (
	"testing"
	"time"

	"github.com/daybook-go/daybook/outbox"
)

func TestStartAtHeadNeedsNoHeadForRecentMessages(t *testing.T) {
	t.Parallel()
	fx := newFixture(t)
	cfg := fx.config()
	cfg.StartAt = AtHead
	fx.broker.send(events(fx.pub.nextN(2, func(i int) int { return i }))...)
	want := fx.pub.nextN(9, func(i int) int { return i % 3 })
	for _, m := range events(want) {
		m.Metadata[outbox.HeaderTime] = time.Now().Add(time.Hour).Format(time.RFC3339)
		fx.broker.send(m)
	}
	fx.start(fx.inbox(cfg, recordMessage))
	fx.wantExactly(want)
	fx.waitAcked()
}
