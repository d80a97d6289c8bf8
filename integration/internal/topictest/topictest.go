// Package topictest checks that an adapter carries every kind of topic name that Daybook accepts.
package topictest

import (
	"context"
	"strings"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/integration/brokertest"
	"github.com/daybook-go/daybook/internal/messaging/broker"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
)

// Topics returns names that some broker refuses, reserves, truncates or confuses with one another.
func Topics() []string {
	long := strings.Repeat("x", 199)
	return []string{
		"ledger", "ledger.postings", "ledger-postings", "ledger postings", "ledger/postings", broker.DeriveName("ledger postings"),
		"ledger.*", ">", "..", "ledger.", "Café", "注文\ufffd", `100%s"';\`, "$JS.API.INFO", "_INBOX.x", "amq", "amq.topic", "__consumer_offsets",
		"offsets_ledger", "ledger_pkey", "offsets_late", "late", long[:45], long[:46], long[:53], long + "a", long + "b",
	}
}

// Run publishes two messages on each topic and checks that each subscription receives its own. The subscriber must receive
// everything that is published after Subscribe has returned. Run closes both clients.
func Run(t *testing.T, p message.Publisher, s message.Subscriber) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 3*livetest.Timeout)
	defer func() {
		cancel()
		_, _ = s.Close(), p.Close() // closing is not under test
	}()
	received := map[string]<-chan *message.Message{}
	for _, topic := range Topics() {
		err := eventstore.Route{Topic: topic}.Validate()
		if err != nil {
			t.Fatal(err)
		}
		if received[topic], err = s.Subscribe(ctx, topic); err != nil {
			t.Fatalf("subscribe to %q: %v", topic, err)
		}
	}
	for range 2 { // the second pass finds a message that also reached an earlier topic
		for _, topic := range Topics() {
			sent, result := brokertest.Message(1), make(chan error, 1)
			go func() { result <- p.Publish(topic, sent) }() // may wait for the acknowledgement
			for messages, published := received[topic], result; messages != nil || published != nil; {
				select {
				case err := <-published:
					if published = nil; err != nil {
						t.Fatalf("publish on %q: %v", topic, err)
					}
				case got := <-messages:
					if messages = nil; got == nil || got.UUID != sent.UUID {
						t.Fatalf("topic %q delivered %v, want message %s", topic, got, sent.UUID)
					}
					got.Ack()
				case <-ctx.Done():
					t.Fatalf("nothing arrived on %q", topic)
				}
			}
		}
	}
}
