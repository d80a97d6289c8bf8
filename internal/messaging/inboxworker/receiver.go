package inboxworker

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/daybook-go/daybook/internal/messaging/subscribe"
	"github.com/daybook-go/daybook/outbox"
)

// delivery is a message from the broker. It is acknowledged after its effects are committed.
type delivery struct {
	msg     *message.Message
	decoded outbox.Received
	err     error // the decoding error, if any
}

// receiver runs the subscriptions. It exists only while this process holds the lease, so a standby takes no messages.
type receiver struct {
	out        chan delivery // unbuffered, so that messages stay at the broker until the feed needs them
	stop, wait func()
}

func (in *Inbox) startReceiver() receiver {
	out := make(chan delivery)
	run := func(ctx context.Context) {
		in.state.broker.Run(ctx, in.subscriber, in.cfg.Topic, func(msg *message.Message) {
			got, err := outbox.Decode(msg)
			select {
			case out <- delivery{msg, got, err}:
			case <-ctx.Done():
				msg.Nack() // the broker redelivers it in the next lease term
			}
		})
	}
	stop, wait := subscribe.Start(slices.Repeat([]func(context.Context){run}, in.cfg.Subscriptions)...)
	return receiver{out, stop, wait}
}

// retainFor is well above the pause between two lease terms. Older messages are dropped and left for the broker to
// redeliver, because an operator may have reset the inbox since.
const retainFor = time.Minute

// retained holds the messages that the last lease term received but did not commit. The next term applies them before
// it subscribes. A database outage therefore costs one redelivery instead of one per retry. This matters because
// brokers drop a message after too many redeliveries. The broker's own copies arrive later, as duplicates.
type retained struct {
	mu         sync.Mutex
	deliveries []delivery
	expiry     *time.Timer
}

// replace retains deliveries, which must have been rejected, and returns the previous ones.
func (r *retained) replace(deliveries []delivery) (previous []delivery) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.expiry != nil {
		r.expiry.Stop()
	}
	previous, r.deliveries = r.deliveries, deliveries
	if len(deliveries) > 0 {
		r.expiry = time.AfterFunc(retainFor, func() { r.replace(nil) })
	}
	return previous
}
