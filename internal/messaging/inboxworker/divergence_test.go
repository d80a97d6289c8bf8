package inboxworker

import (
	"strings"
	"testing"

	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/outbox/inbox"
)

func TestLostMessagesStopTheInbox(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	for name, mode := range map[string]inbox.Mode{"chain": inbox.Chain, "latest": inbox.Latest} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			fx := newFixture(t)
			fx.broker.prefetch = 1
			cfg := fx.config()
			cfg.Mode = mode
			survived, lost := fx.pub.next(1), fx.pub.next(1)
			stop := fx.start(fx.inbox(cfg, recordMessage))
			fx.broker.send(survived.event(), lost.event())
			fx.waitAcked()
			stop()

			replacement := *lost // the same predecessor and stream version
			replacement.position += 10_000_000
			in := fx.inbox(cfg, recordMessage)
			stop = fx.start(in)
			fx.broker.send(replacement.event())
			fx.eventually("the inbox stops", func() bool {
				h := in.Health(t.Context())
				return !h.Ready && strings.Contains(h.Reason, "AcceptLoss")
			})
			stop()

			if err := inbox.AcceptLoss(t.Context(), fx.pool, inbox.Ref{Name: cfg.Name}, inbox.By{Actor: "operator", Reason: "failover"}); err != nil {
				t.Fatal(err)
			}
			fx.start(fx.inbox(cfg, recordMessage))
			fx.waitApplied(3)
		})
	}
}
