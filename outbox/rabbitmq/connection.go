package rabbitmq

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"sync"
	"time"

	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/daybook-go/daybook/internal/broker"
)

// connection has one channel in confirm mode and one user at a time, so an error belongs to that user's message.
type connection struct {
	*amqp091.Channel
	conn     *amqp091.Connection
	socket   net.Conn
	closed   chan *amqp091.Error
	closing  sync.Once
	declared map[string]bool // by topic
}

func (d *driver) dial() (_ *connection, err error) {
	c := &connection{declared: map[string]bool{}}
	c.conn, err = amqp091.DialConfig(d.url, amqp091.Config{
		TLSClientConfig: d.cfg.TLS.Clone(), Locale: "en_US",
		Dial: func(network, address string) (_ net.Conn, err error) {
			c.socket, err = amqp091.DefaultDial(10*time.Second)(network, address)
			return c.socket, err
		},
	})
	if err == nil {
		c.Channel, err = c.conn.Channel()
	}
	if err == nil {
		c.closed = c.NotifyClose(make(chan *amqp091.Error, 1))
		err = c.Confirm(false)
	}
	if err != nil {
		if c.socket != nil {
			_ = c.socket.Close()
		}
		return nil, err
	}
	return c, nil
}

// close also interrupts calls that wait for a server that has stopped reading. The client ignores contexts.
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

func (c *connection) publish(exchange, key string, headers amqp091.Table, body []byte) error {
	confirm, err := c.PublishWithDeferredConfirm(exchange, key, false, false,
		amqp091.Publishing{DeliveryMode: amqp091.Persistent, Headers: headers, Body: body})
	if err == nil && confirm.Wait() {
		return nil
	}
	if c.IsClosed() {
		if reason := <-c.closed; reason != nil {
			return reason
		}
	}
	return cmp.Or(err, errors.New("delivery not confirmed: a queue is full or unavailable"))
}

func historyName(topic string) string { return "history." + broker.DeriveName(topic) }

func (d *driver) declareTopic(c *connection, topic string) error {
	if c.declared[topic] {
		return nil
	}
	// A concurrent declaration can return before the stream is usable, and publishing then fails. Between processes,
	// the relay's retry covers that.
	d.declaring.Lock()
	defer d.declaring.Unlock()
	if err := c.ExchangeDeclare(broker.AMQPExchange(topic), "fanout", true, false, false, false, nil); err != nil {
		return err
	}
	if !d.cfg.NoHistory {
		_, err := c.QueueDeclare(historyName(topic), true, false, false, false, amqp091.Table{
			"x-queue-type": "stream", "x-max-age": fmt.Sprintf("%.0fs", broker.Retention.Seconds()),
			"x-stream-max-segment-size-bytes": 32 << 20, // only whole segments expire
		})
		if err == nil {
			err = c.QueueBind(historyName(topic), "", broker.AMQPExchange(topic), false, nil)
		}
		if err != nil { // not wrapped: no message is at fault
			return fmt.Errorf("declare the history stream: %v: set Config.NoHistory if the server does not allow streams", err)
		}
	}
	c.declared[topic] = true
	return nil
}

// queueExists uses a channel of its own, because the server closes the channel if the queue is missing.
func (c *connection) queueExists(name string) (bool, error) {
	channel, err := c.conn.Channel()
	if err != nil {
		return false, err
	}
	defer channel.Close()
	if _, err = channel.QueueDeclarePassive(name, true, false, false, false, nil); hasCode(err, amqp091.NotFound) {
		return false, nil
	}
	return err == nil, err
}
