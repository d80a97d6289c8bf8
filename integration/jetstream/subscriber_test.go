package jetstream

import (
	"context"
	"fmt"
	"sync"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// A subscription can be cancelled at any moment while messages arrive, as happens when a runner stops.
func TestSubscriberEndsUnderLoad(t *testing.T) {
	t.Parallel()
	running, err := Start(t.TempDir(), 0, false)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(running.Close)
	publisher := defaults.Broker(t, running.URL())
	var publishing sync.WaitGroup
	publish, stop := context.WithCancel(t.Context())
	publishing.Go(func() {
		for i := 0; publish.Err() == nil; i++ {
			if err := publisher.Publish("busy", message.NewMessage(fmt.Sprint("m", i), []byte("x"))); err != nil {
				t.Errorf("publish: %v", err)
				return
			}
		}
	})
	defer func() {
		stop()
		publishing.Wait()
	}()
	for round := range testscale.N(2000) {
		s, err := defaults(running.URL())
		if err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithCancel(t.Context())
		messages, err := s.Subscribe(ctx, "busy")
		if err != nil {
			t.Fatal(err)
		}
		for range 1 + round%5 {
			m := <-messages
			if m == nil {
				t.Fatal("the subscription ended before it was cancelled")
			}
			m.Ack()
		}
		cancel()
		for m := range messages { // the channel must be closed
			m.Nack()
		}
		if err := s.Close(); err != nil {
			t.Fatal(err)
		}
	}
}
