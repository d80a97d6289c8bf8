package dispatch

import (
	"fmt"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/outbox"
)

// registerReplyConsumer registers the consumer of the saga's replies, as a manager does, with its checkpoint at floor.
func (f *sagaFixture) registerReplyConsumer(floor int64) {
	f.t.Helper()
	name := sagaReplies(checkout)
	f.exec("INSERT INTO daybook.consumers (consumer, version, kind) VALUES ($1, 1, 'saga')", name)
	f.exec("INSERT INTO daybook.segments (consumer, version, segment, first_partition, last_partition, floor) VALUES ($1, 1, 0, 0, 63, $2)", name, floor)
	f.exec("INSERT INTO daybook.subscribers (topic, group_name, consumer, version) VALUES ($1, 'saga-checkout', $1, 1)", name)
}

// consumeReplies moves the checkpoint of the reply consumer to the head of the outbox.
func (f *sagaFixture) consumeReplies() {
	f.t.Helper()
	head, err := f.store.Outbox().SafeHead(f.t.Context())
	if err != nil {
		f.t.Fatal(err)
	}
	f.exec("UPDATE daybook.segments SET floor = $1 WHERE consumer = 'saga-checkout-replies'", head.Ordinal())
}

// runCommands sends n saga commands and waits for their replies.
func (f *sagaFixture) runCommands(n int) {
	f.t.Helper()
	var all []flow.Command
	var ids []string
	for i := range n {
		all = append(all, f.newCommand(add{fmt.Sprint("till ", i%3), int64(i + 1)}))
		ids = append(ids, all[i].ID.String())
	}
	f.insertAndEnqueue(all...)
	livetest.Eventually(f.t, "the replies are stored", func() bool {
		return queryValue[int](f.fixture, "SELECT count(*) FROM daybook.outbox WHERE topic = $1 AND causation_id = ANY ($2)", sagaReplies(checkout), ids) == n
	})
}

func (f *sagaFixture) countMessages(topic string) int {
	f.t.Helper()
	return queryValue[int](f.fixture, "SELECT count(*) FROM daybook.outbox WHERE topic = $1", topic)
}

// With or without a relay, a saga's commands are removed once the dispatcher has consumed them, and its replies once
// the saga has.
func TestCleanRemovesSagaMessages(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	for name, relay := range map[string]bool{"without a relay": false, "with a relay": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := newSagaFixture(t)
			replies := sagaReplies(checkout)
			f.registerReplyConsumer(0)
			source := Local(f.store.Outbox())
			if relay {
				source = f.brokerSource()
			}
			f.start(f.dispatcher(source, Config{CleanEvery: 10 * time.Millisecond}))
			f.runCommands(30)
			f.consumeReplies()
			all := func() int { return queryValue[int](f.fixture, "SELECT count(*) FROM daybook.outbox") }
			// The last row of the outbox stays, because it marks the end of the log.
			if relay {
				f.store.Wake()
				livetest.Eventually(t, "the messages are removed", func() bool {
					if _, err := f.store.Outbox().Clean(t.Context(), time.Hour); err != nil {
						t.Fatal(err)
					}
					return all() <= 1
				})
			} else {
				livetest.Eventually(t, "the messages are removed", func() bool { return all() <= 1 })
			}
			// Replies that the saga has not consumed stay.
			f.runCommands(5)
			if _, err := f.store.Outbox().Clean(t.Context(), time.Hour); err != nil {
				t.Fatal(err)
			}
			if n := f.countMessages(replies); n < 5 {
				t.Errorf("%d replies are left, want the 5 that the saga has not consumed", n)
			}
		})
	}
}

// If no relay has run, cleaning keeps every message that needs one. That includes topics that are only named like a
// saga's reply topic.
func TestCleanKeepsUnpublishedMessages(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	for _, topic := range []string{"news", sagaReplies("another"), sagaReplies(checkout) + "x"} {
		t.Run(topic, func(t *testing.T) {
			t.Parallel()
			f := newSagaFixture(t)
			f.registerReplyConsumer(0)
			f.run(Config{})
			f.exec("INSERT INTO daybook.consumers (consumer, version, kind) VALUES ($1, 1, 'projection')", topic)
			f.inTx(func(tx pgx.Tx) error {
				return outbox.Enqueue(t.Context(), tx, outbox.Message{Topic: topic, Key: "k", Type: "t", Data: []byte("x")})
			})
			f.exec("UPDATE daybook.outbox SET recorded_at = recorded_at - interval '1 day'") // the topic has no subscriber
			f.runCommands(5)
			f.consumeReplies()
			report, err := f.store.Outbox().Clean(t.Context(), neverLost)
			if err != nil || report.Rows != 0 || report.Cleaned != (eventstore.Position{}) || f.countMessages(topic) != 1 {
				t.Errorf("Clean returned %+v, %v; want nothing removed", report, err)
			}
		})
	}
}
