package inbox

import (
	"strings"
	"testing"

	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

func TestLostMessagesStopTheInbox(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	for name, mode := range map[string]Mode{"chain": Chain, "latest": Latest} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := newWorld(t)
			w.broker.lanes = 1
			cfg := w.config()
			cfg.Mode = mode
			survived, lost := w.pub.next(1), w.pub.next(1)
			stop := w.start(w.inbox(cfg, write))
			w.broker.send(survived.event(), lost.event())
			w.drained()
			stop()

			replacement := *lost // the same predecessor and stream version
			replacement.position += 10_000_000
			in := w.inbox(cfg, write)
			stop = w.start(in)
			w.broker.send(replacement.event())
			w.eventually("the inbox stops", func() bool {
				h := in.Health(t.Context())
				return !h.Ready && strings.Contains(h.Reason, "AcceptLoss")
			})
			stop()

			if err := AcceptLoss(t.Context(), w.pool, Ref{Name: cfg.Name}, By{Actor: "operator", Reason: "failover"}); err != nil {
				t.Fatal(err)
			}
			w.start(w.inbox(cfg, write))
			w.applied(3)
		})
	}
}
