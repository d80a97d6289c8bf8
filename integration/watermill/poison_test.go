package watermill_test

import (
	"errors"
	"slices"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/message/router/middleware"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"

	"github.com/daybook-go/daybook/internal/testkit/livetest"
)

// Two handlers share a poison topic. One fails on two messages, and its fix helps with one of them.
func TestGuideHandlesPoisonedMessagesAgain(t *testing.T) {
	t.Parallel()
	channel := gochannel.NewGoChannel(gochannel.Config{Persistent: true}, nil)
	results := make(chan string, 100)
	start := func(topic, poisonTopic string, failing []string, first ...message.HandlerMiddleware) {
		router, err := message.NewRouter(message.RouterConfig{}, nil)
		livetest.Check(t, err)
		poisonQueue, err := middleware.PoisonQueue(channel, poisonTopic)
		livetest.Check(t, err)
		router.AddMiddleware(func(next message.HandlerFunc) message.HandlerFunc {
			return func(msg *message.Message) ([]*message.Message, error) {
				defer func() { results <- "" }() // the message has passed the router
				return next(msg)
			}
		})
		router.AddMiddleware(append(first, poisonQueue)...)
		for _, name := range []string{"receipts", "balance"} {
			router.AddConsumerHandler(name, topic, channel, func(msg *message.Message) error {
				if name == "receipts" && slices.Contains(failing, msg.UUID) {
					return errors.New("failed")
				}
				results <- name + " " + msg.UUID
				return nil
			})
		}
		livetest.Start(t, router.Run)
	}
	wantHandled := func(want ...string) {
		t.Helper()
		var got []string
		for passed := 0; passed < 4; { // two messages, and two handlers
			if result := receive(t, results); result == "" {
				passed++
			} else {
				got = append(got, result)
			}
		}
		if slices.Sort(got); !slices.Equal(got, want) {
			t.Fatalf("handled %q, want %q", got, want)
		}
	}
	livetest.Check(t, channel.Publish("ledger", message.NewMessage("curable", nil), message.NewMessage("hopeless", nil)))
	start("ledger", "ledger-poison", []string{"curable", "hopeless"})
	wantHandled("balance curable", "balance hopeless")

	start("ledger-poison", "ledger-failed", []string{"hopeless"}, onlyOwn)
	wantHandled("receipts curable")
	failed, err := channel.Subscribe(t.Context(), "ledger-failed")
	livetest.Check(t, err)
	if msg := receive(t, failed); msg.UUID != "hopeless" {
		t.Errorf("the second poison topic has %s", msg.UUID)
	}
}
