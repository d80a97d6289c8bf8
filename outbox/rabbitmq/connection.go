package rabbitmq

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"time"

	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/daybook-go/daybook/internal/messaging/broker"
)

// connection has one channel in confirm mode. Only one caller uses it at a time, so an error belongs to that caller's
// message.
type connection struct {
	*amqp091.Channel
	conn     *amqp091.Connection
	socket   net.Conn
	closed   chan *amqp091.Error
	closing  sync.Once
	declared map[string]bool // by topic
}

// dial connects within ctx. The connection outlives ctx.
func (d *driver) dial(ctx context.Context) (_ *connection, err error) {
	const handshake = 10 * time.Second
	c := &connection{declared: map[string]bool{}}
	stop := func() bool { return true }
	c.conn, err = amqp091.DialConfig(d.url, amqp091.Config{
		TLSClientConfig: d.cfg.TLS.Clone(), Locale: "en_US",
		Dial: func(network, address string) (_ net.Conn, err error) {
			if c.socket, err = (&net.Dialer{Timeout: handshake}).DialContext(ctx, network, address); err != nil {
				return nil, err
			}
			stop = context.AfterFunc(ctx, func() { _ = c.socket.Close() })
			return c.socket, c.socket.SetDeadline(time.Now().Add(handshake)) // the client clears it
		},
	})
	if err == nil {
		c.Channel, err = c.conn.Channel()
	}
	if err == nil {
		c.closed = c.NotifyClose(make(chan *amqp091.Error, 1))
		err = c.Confirm(false)
	}
	if !stop() {
		err = context.Cause(ctx)
	}
	if err != nil {
		if c.socket != nil {
			_ = c.socket.Close()
		}
		return nil, err
	}
	return c, nil
}

// close closes the connection. This also interrupts calls that wait for a server that has stopped reading, because the
// client ignores contexts.
func (c *connection) close() {
	if c == nil {
		return
	}
	c.closing.Do(func() {
		defer c.socket.Close()
		defer time.AfterFunc(time.Second, func() { _ = c.socket.Close() }).Stop()
		_ = c.conn.Close()
	})
}

// withChannel calls f with a channel of its own, because the server closes a channel when it refuses a call.
func (c *connection) withChannel(f func(*amqp091.Channel) error) error {
	channel, err := c.conn.Channel()
	if err != nil {
		return err
	}
	defer channel.Close()
	return f(channel)
}

func isForbidden(err error) bool { return hasCode(err, amqp091.AccessRefused) }

// publish sends a message and waits for its confirmation. channel must be in confirm mode, and closed must come from
// its NotifyClose.
func publish(channel *amqp091.Channel, closed <-chan *amqp091.Error, exchange, key string, headers amqp091.Table, body []byte) error {
	confirm, err := channel.PublishWithDeferredConfirm(exchange, key, false, false,
		amqp091.Publishing{DeliveryMode: amqp091.Persistent, Headers: headers, Body: body})
	if err == nil && confirm.Wait() {
		return nil
	}
	if channel.IsClosed() {
		if reason := <-closed; reason != nil {
			return reason
		}
	}
	return cmp.Or(err, errors.New("delivery not confirmed: a queue is full or unavailable"))
}

// enqueue publishes to one queue. It needs the permission to write to amq.default, which a consumer may lack.
func (c *connection) enqueue(queue string, headers amqp091.Table, body []byte) error {
	return c.withChannel(func(channel *amqp091.Channel) error {
		closed := channel.NotifyClose(make(chan *amqp091.Error, 1))
		if err := channel.Confirm(false); err != nil {
			return err
		}
		return publish(channel, closed, "", queue, headers, body)
	})
}

// declareTopic creates the exchange and the history stream. It also reports whether the server forbade a step.
func (d *driver) declareTopic(ctx context.Context, channel *amqp091.Channel, topic string) (denied bool, err error) {
	// A concurrent declaration can return before the stream is usable, and publishing then fails. Between processes,
	// the relay's retry covers that.
	select {
	case d.declaring <- struct{}{}:
		defer func() { <-d.declaring }()
	case <-ctx.Done():
		return false, context.Cause(ctx)
	}
	if err := channel.ExchangeDeclare(broker.AMQPExchange(topic), "fanout", true, false, false, false, nil); err != nil || d.cfg.NoHistory {
		return isForbidden(err), err
	}
	_, err = channel.QueueDeclare(historyName(topic), true, false, false, false, amqp091.Table{
		"x-queue-type": "stream", "x-max-age": fmt.Sprintf("%.0fs", broker.Retention.Seconds()),
		"x-stream-max-segment-size-bytes": 32 << 20, // only whole segments expire
	})
	if err == nil {
		err = channel.QueueBind(historyName(topic), "", broker.AMQPExchange(topic), false, nil)
	}
	if err != nil { // not wrapped: no message is at fault
		return isForbidden(err), fmt.Errorf("declare the history stream: %v: set Config.NoHistory if the server does not allow streams", err)
	}
	return false, nil
}

func (c *connection) queueExists(name string) (bool, error) {
	err := c.withChannel(func(channel *amqp091.Channel) error {
		_, err := channel.QueueDeclarePassive(name, true, false, false, false, nil)
		return err
	})
	if hasCode(err, amqp091.NotFound) {
		return false, nil
	}
	return err == nil, err
}

// declareQueue declares a durable queue.
func (c *connection) declareQueue(name string, args amqp091.Table) error {
	return c.withChannel(func(channel *amqp091.Channel) error {
		_, err := channel.QueueDeclare(name, true, false, false, false, args)
		return err
	})
}

func (c *connection) deleteQueue(name string) error {
	return c.withChannel(func(channel *amqp091.Channel) error {
		_, err := channel.QueueDelete(name, false, false, false)
		return err
	})
}
