// Package rabbitmq connects Daybook to RabbitMQ 3.9 or later. Pass the broker to App.Publish, App.Subscribe or
// App.Inbox:
//
//	broker, err := rabbitmq.New("amqp://guest:guest@localhost:5672", rabbitmq.Config{})
//	if err != nil {
//		return err
//	}
//	defer broker.Close()
//	app.Publish("orders", broker)
//
// A topic is a fanout exchange, and a durable subscriber is the quorum queue topic.name. RabbitMQ discards messages
// that reach no queue, so each topic also has a stream with seven days of history, which a new durable subscriber reads
// first. Publishing uses up to eight connections, and each subscription uses one.
//
// A created queue has no delivery limit. On an existing queue with a limit, a message that has used half of it moves to
// the end of the queue. A durable subscriber refuses a queue that keeps fewer than 1,000 messages.
package rabbitmq

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"sync"

	"github.com/ThreeDotsLabs/watermill/message"
	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/messaging/broker"
	"github.com/daybook-go/daybook/outbox"
)

// Config configures [New]. The zero value works.
type Config struct {
	// TLS enables TLS with these settings, such as a private CA or a client certificate.
	TLS *tls.Config
	// NoHistory omits the history stream, for servers without streams. A durable subscriber then misses the messages
	// published before it first subscribed; an inbox in mode Chain reports them as a gap.
	NoHistory bool
}

// New returns a broker that connects on first use. url is amqp://user:password@host:port/vhost, or amqps://… for TLS.
func New(url string, cfg Config) (outbox.Broker, error) {
	u, err := broker.ParseURL(url, "amqp", "amqps")
	if err != nil {
		return nil, fmt.Errorf("rabbitmq: %w", err)
	}
	if cfg.TLS != nil {
		u.Scheme = "amqps"
	}
	return broker.Dial("rabbitmq", Classify, func(ctx context.Context) (broker.Driver, error) {
		d := &driver{url: u.String(), cfg: cfg, pool: make(chan *connection, poolSize), declaring: make(chan struct{}, 1)}
		c, err := d.dial(ctx)
		d.pool <- c
		for range poolSize - 1 {
			d.pool <- nil
		}
		return d, err
	}), nil
}

const (
	// poolSize equals the default of outbox.Config.Lanes.
	poolSize = 8
	// maxHeaders is RabbitMQ's default frame_max, less room for the other properties. All headers travel in one frame.
	maxHeaders = 128<<10 - 256
	// headerOverhead is the encoded size of a header besides its name and value.
	headerOverhead = 6
)

// driver implements [broker.Driver]. It does not use watermill-amqp v3.0.2, which has a data race on disconnect, cannot
// time out, and does not report why the server rejected a message.
type driver struct {
	url  string
	cfg  Config
	pool chan *connection // for publishing; a nil element is a connection that is not open yet

	declaring chan struct{} // a mutex for declareTopic
}

func (d *driver) Publish(ctx context.Context, topic string, messages []*message.Message) (err error) {
	var c *connection
	select {
	case c = <-d.pool:
		defer func() { d.pool <- c }()
	case <-ctx.Done():
		return ctx.Err()
	}
	if c == nil || c.IsClosed() {
		c.close()
		if c, err = d.dial(ctx); err != nil {
			return err
		}
	}
	stop := context.AfterFunc(ctx, c.close)
	defer func() {
		if !stop() {
			c.close()
			c = nil
			if err != nil {
				err = fmt.Errorf("%w: no confirmation: check the server for a memory or disk alarm", context.Cause(ctx))
			}
		}
	}()
	if !c.declared[topic] {
		if _, err := d.declareTopic(ctx, c.Channel, topic); err != nil {
			return err
		}
		c.declared[topic] = true
	}
	for _, msg := range messages {
		headers, err := encodeHeaders(msg)
		if err != nil {
			return err
		}
		if err := publish(c.Channel, c.closed, broker.AMQPExchange(topic), "", headers, msg.Payload); err != nil {
			return err
		}
	}
	return nil
}

func (d *driver) Close() error {
	var closing sync.WaitGroup
	for range poolSize {
		closing.Go((<-d.pool).close)
	}
	closing.Wait()
	return nil
}

var errHeaders = errors.New("headers exceed a limit of AMQP")

// encodeHeaders rejects headers that the client would truncate, or for which the server would disconnect.
func encodeHeaders(msg *message.Message) (amqp091.Table, error) {
	headers, size := amqp091.Table{}, 0
	for name, value := range msg.Metadata {
		if len(name) > broker.MaxAMQPName {
			return nil, fmt.Errorf("%w: the name %.40q… has %d bytes: use at most %d", errHeaders, name, len(name), broker.MaxAMQPName)
		}
		headers[name] = value
		size += headerOverhead + len(name) + len(value)
	}
	if size > maxHeaders {
		return nil, fmt.Errorf("%w: %d bytes in total: use at most %d", errHeaders, size, maxHeaders)
	}
	headers[broker.UUIDHeader] = msg.UUID
	return headers, nil
}

// Classify reports whether a publish error is caused by the message or by the environment.
func Classify(err error) eventstore.FailureKind {
	switch {
	case errors.Is(err, amqp091.ErrFieldType), errors.Is(err, errHeaders):
		return eventstore.Permanent
	case hasCode(err, amqp091.PreconditionFailed), hasCode(err, amqp091.ContentTooLarge):
		return eventstore.Permanent // the message is too large, or the exchange is not a fanout
	}
	return eventstore.Environment // no connection, a full queue, an alarm, permissions
}

func hasCode(err error, code int) bool {
	reply, ok := errors.AsType[*amqp091.Error](err)
	return ok && reply.Code == code
}
