package inboxworker

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/google/uuid"

	"github.com/daybook-go/daybook/internal/ops/letteradmin"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/outbox/deadletter"
)

// Unreadable messages count towards Config.MaxParked. At the limit the inbox stops, and their dead letters remain
// available.
func TestUnreadableMessagesAreBounded(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	fx := newFixture(t)
	fx.broker.prefetch = 50
	cfg := fx.config()
	cfg.MaxParked = 3
	letters, err := letteradmin.New(fx.pool, deadletter.Config{})
	if err != nil {
		t.Fatal(err)
	}
	open := "SELECT count(*)::int FROM daybook.letters WHERE topic = 'unreadable' AND state = 'parked'"
	discard := func() {
		for _, id := range queryValue[[]uuid.UUID](fx, "SELECT array_agg(letter) FROM daybook.letters WHERE topic = 'unreadable' AND state = 'parked'") {
			if _, err := letters.Discard(t.Context(), deadletter.One(id), deadletter.Options{Actor: "ann", Reason: "junk"}); err != nil {
				t.Fatal(err)
			}
		}
	}
	all := fx.pub.nextN(20, func(i int) int { return i })
	for i := range all {
		fx.broker.send(all[i].event())
		if i%2 == 0 {
			fx.broker.send(message.NewMessage(fmt.Sprint("junk ", i), []byte("?")))
		}
	}
	for round := 1; round <= 3; round++ {
		in := fx.inbox(cfg, recordMessage)
		stop := fx.start(in)
		fx.eventually("the inbox stops", func() bool { return in.Health(context.Background()).State == "stopped" })
		if h := in.Health(context.Background()); h.Ready || !strings.Contains(h.Reason, "the limit of Config.MaxParked; discard the unreadable messages") {
			t.Errorf("Health = %+v, want MaxParked and the remedy in the reason", h)
		}
		stop()
		if n := queryValue[int](fx, open); n != 3 {
			t.Errorf("round %d: got %d parked dead letters, want 3", round, n)
		}
		discard()
		if n := queryValue[int](fx, "SELECT count(*)::int FROM daybook.letters WHERE state = 'discarded'"); n != 3*round { // messages discarded in earlier rounds are not redelivered
			t.Errorf("round %d: got %d discarded dead letters, want %d", round, n, 3*round)
		}
	}
	fx.start(fx.inbox(cfg, recordMessage))
	fx.eventually("the last unreadable message is parked", func() bool { return queryValue[int](fx, open) == 1 })
	discard()
	fx.wantExactly(all)
	fx.waitAcked()
}
