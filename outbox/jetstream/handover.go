package jetstream

import (
	"context"
	"errors"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

// This file keeps the order of messages when one subscriber of a durable consumer follows another.

// maxResumeDelay keeps an existing consumer with a long AckWait from prolonging an outage.
const maxResumeDelay = time.Minute

var errUnreturned = errors.New("another subscriber has unacknowledged messages and may have crashed; later ones wait until the server repeats those")

// redeliveryTime is how long the server takes to queue lost deliveries again. Until then it would send later messages.
func redeliveryTime(consumer *jetstream.ConsumerInfo) time.Duration {
	return min(consumer.Config.AckWait, maxResumeDelay) + time.Second
}

// inheritance counts the messages that earlier subscribers have left unacknowledged. The server does not say whether they
// were handed back. If they were, they arrive before any new message.
type inheritance struct {
	missing  int
	sequence uint64    // the highest that earlier subscribers have got
	until    time.Time // by then, the server sends all of them first
}

// inherit returns nothing while another subscriber asks for messages, because concurrent subscribers keep no order.
func inherit(consumer *jetstream.ConsumerInfo) inheritance {
	if consumer.NumWaiting > 0 {
		return inheritance{}
	}
	return inheritance{
		missing: consumer.NumAckPending, sequence: consumer.Delivered.Stream, until: time.Now().Add(redeliveryTime(consumer)),
	}
}

// count notes a message that has arrived.
func (h *inheritance) count(msg *nats.Msg) {
	if meta, err := msg.Metadata(); err == nil && meta.Sequence.Stream <= h.sequence {
		h.missing--
	}
}

func (h *inheritance) isOvertakenBy(msg *nats.Msg) bool {
	if h.missing <= 0 || time.Now().After(h.until) {
		return false
	}
	meta, err := msg.Metadata()
	return err == nil && meta.Sequence.Stream > h.sequence
}

// release hands the prefetched messages back to the server, so that the next subscriber does not wait for AckWait.
func (p *puller) release() {
	if p.consumer.Config.AckPolicy == jetstream.AckNonePolicy {
		_ = p.replies.Unsubscribe()
		return
	}
	_ = p.replies.Drain() // first, or the messages could come back to this subscriber
	if err := p.conn.FlushTimeout(cleanupTimeout); err == nil && p.ordered {
		p.dropOpenRequest()
	}
	for len(p.incoming) > 0 {
		p.receive(<-p.incoming)
	}
	for _, msg := range p.held {
		p.acknowledge(msg, "-NAK")
	}
}

// dropOpenRequest reads the consumer's state, for which the server discards the requests that nobody listens to. It would
// otherwise take the first returned message for such a request, and then queue it behind the others.
func (p *puller) dropOpenRequest() {
	ctx, cancel := context.WithTimeout(context.Background(), cleanupTimeout)
	defer cancel()
	_, _ = p.driver.js.Consumer(ctx, p.consumer.Stream, p.consumer.Name)
}
