package rabbitmq

import (
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"strings"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/daybook-go/daybook/internal/backoff"
	"github.com/daybook-go/daybook/internal/broker"
)

const prefetch = 100

// endHeader marks a message in the history stream as the end of one subscriber's replay.
const endHeader = "daybook_replay_end"

func (d *driver) Subscribe(ctx context.Context, topic string, durable *string) (_ broker.Receiver, err error) {
	c, err := d.dial()
	if err != nil {
		return nil, err
	}
	context.AfterFunc(ctx, c.close) // the caller also cancels ctx after an error
	defer time.AfterFunc(broker.Timeout, c.close).Stop()
	if err := cmp.Or(d.declareTopic(c, topic), c.Qos(prefetch, 0, false)); err != nil {
		return nil, err
	}
	queue, replay := topicQueue(topic, durable), false
	if durable != nil {
		replay, err = c.declareDurable(queue, !d.cfg.NoHistory)
	} else { // deleted on disconnect; a slow subscriber loses the oldest messages
		_, err = c.QueueDeclare(queue, false, true, true, false, amqp091.Table{"x-queue-type": "classic", "x-max-length": 100_000})
	}
	if err == nil {
		err = c.QueueBind(queue, "", broker.AMQPExchange(topic), false, nil)
	}
	if err != nil {
		return nil, err
	}
	end := rand.Text()
	if replay { // the queue is bound, so it receives everything after the end marker
		if err := c.publish("", historyName(topic), amqp091.Table{endHeader: end}, []byte(end)); err != nil {
			return nil, fmt.Errorf("mark the end of the history: %w", err)
		}
	}
	return func(out chan<- *message.Message) {
		defer c.close()
		if replay && !c.replay(ctx, topic, queue, end, out) {
			return
		}
		if deliveries, err := c.Consume(queue, "", false, false, false, false, nil); err == nil {
			receive(ctx, deliveries, out, end)
		}
	}, nil
}

func topicQueue(topic string, durable *string) string {
	if durable == nil {
		return broker.AMQPQueue(topic, rand.Text())
	}
	// With a dot in the name, two topics could share a queue.
	return broker.AMQPQueue(topic, broker.Name(*durable, !strings.Contains(*durable, ".")))
}

// replayFlag names an empty queue that exists until a subscriber of queue has read the history. It makes an interrupted
// replay start again.
func replayFlag(queue string) string { return "replay." + broker.DeriveName(queue) }

// declareDurable creates a queue if it is missing, and reports whether its subscriber must read the history first.
func (c *connection) declareDurable(queue string, history bool) (replay bool, err error) {
	exists, err := c.queueExists(queue)
	if err != nil || exists && !history {
		return false, err
	}
	if exists {
		return c.queueExists(replayFlag(queue))
	}
	quorum := amqp091.Table{"x-queue-type": "quorum"}
	if history {
		if _, err := c.QueueDeclare(replayFlag(queue), true, false, false, false, quorum); err != nil {
			return false, err
		}
	}
	_, err = c.QueueDeclare(queue, true, false, false, false, quorum)
	return history, err
}

// replay delivers the history up to the end marker, and reports whether it succeeded.
func (c *connection) replay(ctx context.Context, topic, queue, end string, out chan<- *message.Message) bool {
	channel, err := c.conn.Channel() // closing it discards the messages prefetched beyond the marker
	if err != nil || channel.Qos(prefetch, 0, false) != nil {
		return false
	}
	defer channel.Close()
	history, err := channel.Consume(historyName(topic), "", false, false, false, false, amqp091.Table{"x-stream-offset": "first"})
	if err != nil || !receive(ctx, history, out, end) {
		return false
	}
	_, err = c.QueueDelete(replayFlag(queue), false, false, false)
	return err == nil
}

// receive delivers messages in order, and reports whether it reached the end marker.
func receive(ctx context.Context, deliveries <-chan amqp091.Delivery, out chan<- *message.Message, end string) bool {
	for got := range deliveries {
		marker, isMarker := got.Headers[endHeader].(string)
		if marker == end {
			return true
		}
		for !isMarker && !broker.Deliver(ctx, out, decode(got)) {
			if !backoff.Sleep(ctx, 100*time.Millisecond) {
				return false
			}
		}
		if got.Ack(false) != nil {
			break
		}
	}
	return false
}

func decode(got amqp091.Delivery) *message.Message {
	id, _ := got.Headers[broker.UUIDHeader].(string)
	msg := message.NewMessage(id, got.Body)
	for name, value := range got.Headers {
		if text, ok := value.(string); ok && name != broker.UUIDHeader { // the server adds numeric headers
			msg.Metadata[name] = text
		}
	}
	return msg
}
