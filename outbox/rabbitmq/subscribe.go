package rabbitmq

import (
	"context"
	"crypto/rand"
	"errors"
	"strings"

	"github.com/ThreeDotsLabs/watermill/message"
	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/daybook-go/daybook/internal/messaging/broker"
)

const prefetch = 100

func (d *driver) Subscribe(ctx context.Context, r broker.Request) (broker.Receiver, error) {
	topic, durable := r.Topic, r.Durable
	c, err := d.dial(ctx)
	if err != nil {
		return nil, err
	}
	context.AfterFunc(ctx, c.close) // the caller also cancels ctx after an error
	err = c.withChannel(func(channel *amqp091.Channel) error {
		if denied, err := d.declareTopic(ctx, channel, topic); !denied { // a consumer without the permission relies on the publisher
			return err
		}
		return nil
	})
	if err == nil {
		err = c.Qos(prefetch, 0, false)
	}
	if err != nil {
		return nil, err
	}
	if durable != nil {
		return c.subscribeDurable(ctx, topic, durableQueue(topic, *durable), !d.cfg.NoHistory)
	}
	// The queue is deleted on disconnect. A slow subscriber loses the oldest messages.
	queue := broker.AMQPQueue(topic, rand.Text())
	if _, err := c.QueueDeclare(queue, false, true, true, false, amqp091.Table{"x-queue-type": "classic", "x-max-length": 100_000}); err != nil {
		return nil, err
	}
	if err := c.QueueBind(queue, "", broker.AMQPExchange(topic), false, nil); err != nil {
		return nil, err
	}
	deliveries, err := c.Consume(queue, "", false, false, false, false, nil)
	if err != nil {
		return nil, err
	}
	return func(out chan<- *message.Message) {
		defer c.close()
		for got := range deliveries {
			if !deliver(ctx, got, out) {
				return
			}
		}
	}, nil
}

func durableQueue(topic, durable string) string {
	// With a dot in the name, two topics could share a queue.
	return broker.AMQPQueue(topic, broker.Name(durable, !strings.Contains(durable, ".")))
}

func (c *connection) subscribeDurable(ctx context.Context, topic, queue string, history bool) (broker.Receiver, error) {
	unread, err := c.declareDurable(topic, queue, history)
	if err != nil {
		return nil, err
	}
	settings, err := c.readSettings(queue)
	if err == nil {
		err = broker.Refusal(settings.losses())
	}
	if err != nil {
		return nil, err
	}
	var earlier *replay
	if unread { // the queue is bound, so it receives everything after the replay's end
		if earlier, err = c.openReplay(ctx, topic); err != nil {
			return nil, err
		}
	}
	r := &queueReader{c: c, queue: queue, limit: settings.deliveryLimit()}
	if earlier == nil {
		if err := r.fetch(); err != nil {
			return nil, err
		}
	}
	return func(out chan<- *message.Message) {
		defer c.close()
		if earlier != nil {
			if !earlier.deliver(ctx, out) {
				return
			}
			if err := c.deleteQueue(replayFlag(queue)); err != nil && !isForbidden(err) || r.fetch() != nil {
				return
			}
		}
		r.deliver(ctx, out)
	}, nil
}

// declareDurable creates and binds a queue if it is missing, and reports whether its subscriber must read the history
// first. For an existing queue, the user needs only read permission.
func (c *connection) declareDurable(topic, queue string, history bool) (unread bool, err error) {
	bind := func(channel *amqp091.Channel) error {
		return channel.QueueBind(queue, "", broker.AMQPExchange(topic), false, nil)
	}
	if exists, err := c.queueExists(queue); exists || isForbidden(err) {
		if err := c.withChannel(bind); !history || err != nil && !isForbidden(err) {
			return false, unlessForbidden(err)
		}
		unread, err = c.queueExists(replayFlag(queue))
		return unread, unlessForbidden(err)
	} else if err != nil {
		return false, err
	}
	if history {
		if err := unlessForbidden(c.declareQueue(replayFlag(queue), amqp091.Table{"x-queue-type": "quorum"})); err != nil {
			return false, err
		}
	}
	if err := c.declareQueue(queue, durableArguments()); err != nil {
		return false, err
	}
	if err = c.withChannel(bind); isForbidden(err) { // the next subscriber would wait on a queue that receives nothing
		err = errors.Join(err, c.deleteQueue(queue))
	}
	return history, err
}

func unlessForbidden(err error) error {
	if isForbidden(err) {
		return nil
	}
	return err
}

// queueReader reads a durable queue. When a subscription ends, the server counts a redelivery for every prefetched
// message, and a quorum queue drops a message that exceeds its delivery limit. The reader therefore fetches one message at
// a time until the subscriber has acknowledged one that was never delivered before.
type queueReader struct {
	c     *connection
	queue string
	limit int64

	single     *amqp091.Channel // fetches single messages
	next       amqp091.Delivery
	deliveries <-chan amqp091.Delivery // set once prefetching has begun
}

// fetch gets the next message, or begins to prefetch if there is none.
func (r *queueReader) fetch() (err error) {
	if r.single == nil {
		if r.single, err = r.c.conn.Channel(); err != nil {
			return err
		}
	}
	var found bool
	if r.next, found, err = r.single.Get(r.queue, false); err == nil && found {
		return nil
	}
	return r.consume() // a queue with a single active consumer refuses Get; other errors recur
}

func (r *queueReader) consume() (err error) {
	r.deliveries, err = r.c.Consume(r.queue, "", false, false, false, false, nil)
	return err
}

func (r *queueReader) deliver(ctx context.Context, out chan<- *message.Message) {
	for r.deliveries == nil {
		proceed := r.consume
		if r.next.Redelivered {
			proceed = r.fetch
		}
		if !r.settle(ctx, r.next, out) || proceed() != nil {
			return
		}
	}
	for got := range r.deliveries {
		if !r.settle(ctx, got, out) {
			return
		}
	}
}

// settle delivers a message. If the message has used half of the delivery limit, settle instead replaces it with a copy
// at the end of the queue, provided that the user may write there. The limit of an existing queue cannot be changed.
func (r *queueReader) settle(ctx context.Context, got amqp091.Delivery, out chan<- *message.Message) bool {
	if count, _ := got.Headers["x-delivery-count"].(int64); count > 0 && count >= (r.limit+1)/2 {
		headers := amqp091.Table{}
		for name, value := range got.Headers {
			if text, ok := value.(string); ok {
				headers[name] = text
			}
		}
		if r.c.enqueue(r.queue, headers, got.Body) == nil {
			return got.Ack(false) == nil
		}
	}
	return deliver(ctx, got, out)
}

// deliver repeats a message until it is acknowledged. Returning it to the server would count as a redelivery.
func deliver(ctx context.Context, got amqp091.Delivery, out chan<- *message.Message) bool {
	return broker.DeliverUntilAcked(ctx, out, func() *message.Message { return decode(got) }) && got.Ack(false) == nil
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
