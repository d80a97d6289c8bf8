package rabbitmq

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/daybook-go/daybook/internal/messaging/broker"
)

const (
	// endHeader marks a message in the history stream as the end of one subscriber's replay.
	endHeader    = "daybook_replay_end"
	offsetHeader = "x-stream-offset"
	// emptyAfter is how long a stream must send nothing to count as empty. AMQP has no call that returns its length.
	emptyAfter = 3 * time.Second
)

func historyName(topic string) string { return "history." + broker.DeriveName(topic) }

// replayFlag returns the name of an empty queue that exists until a subscriber of queue has read the history. While it
// exists, an interrupted replay starts again.
func replayFlag(queue string) string { return "replay." + broker.DeriveName(queue) }

// replay reads the history stream up to the point at which the replay was opened.
type replay struct {
	channel    *amqp091.Channel // closing it discards the messages prefetched beyond the end
	deliveries <-chan amqp091.Delivery
	marker     string // the value of endHeader at the end
	last       int64  // the offset of the end if the marker could not be written; -1 for an empty stream
}

// openReplay starts a replay. It returns nil if there is no history or the user may not read it; Audit reports the
// latter.
func (c *connection) openReplay(ctx context.Context, topic string) (_ *replay, err error) {
	r := &replay{marker: rand.Text(), last: math.MaxInt64}
	if r.channel, err = c.conn.Channel(); err != nil {
		return nil, err
	}
	if r.deliveries, err = readStream(r.channel, topic, "first", prefetch); isUnreadable(err) {
		return nil, nil
	}
	if err == nil {
		if err = c.enqueue(historyName(topic), amqp091.Table{endHeader: r.marker}, []byte(r.marker)); isForbidden(err) {
			r.last, err = c.lastOffset(ctx, topic)
		}
	}
	if err != nil {
		return nil, fmt.Errorf("find the end of the history: %w", err)
	}
	return r, nil
}

func isUnreadable(err error) bool { return isForbidden(err) || hasCode(err, amqp091.NotFound) }

func readStream(channel *amqp091.Channel, topic, from string, prefetch int) (<-chan amqp091.Delivery, error) {
	if err := channel.Qos(prefetch, 0, false); err != nil {
		return nil, err
	}
	return channel.Consume(historyName(topic), "history", false, false, false, false, amqp091.Table{offsetHeader: from})
}

// lastOffset returns the stream's last offset, or -1 if it is empty. It reads the last chunk, which the server sends in
// full before it confirms the cancellation.
func (c *connection) lastOffset(ctx context.Context, topic string) (last int64, err error) {
	last = -1
	err = c.withChannel(func(channel *amqp091.Channel) error {
		deliveries, err := readStream(channel, topic, "last", math.MaxUint16)
		if err != nil {
			return err
		}
		note := func(got amqp091.Delivery) {
			if offset, ok := got.Headers[offsetHeader].(int64); ok {
				last = offset
			}
		}
		select {
		case got := <-deliveries:
			note(got)
		case <-time.After(emptyAfter):
		case <-ctx.Done():
			return context.Cause(ctx)
		}
		if err := channel.Cancel("history", false); err != nil {
			return err
		}
		for got := range deliveries {
			note(got)
		}
		if channel.IsClosed() {
			return errors.New("the connection was lost")
		}
		return nil
	})
	return last, err
}

// deliver sends the history to out, and reports whether it reached the end.
func (r *replay) deliver(ctx context.Context, out chan<- *message.Message) bool {
	defer r.channel.Close()
	if r.last < 0 {
		return true
	}
	for got := range r.deliveries {
		switch marker, isMarker := got.Headers[endHeader].(string); {
		case marker == r.marker:
			return true
		case isMarker && got.Ack(false) != nil, !isMarker && !deliver(ctx, got, out):
			return false
		}
		if offset, _ := got.Headers[offsetHeader].(int64); offset >= r.last {
			return true
		}
	}
	return false
}
