package rabbitmq

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"math"
	"regexp"
	"strconv"
	"strings"
	"time"

	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/daybook-go/daybook/internal/messaging/broker"
)

const (
	// unlimited disables the delivery limit. Version 3 does not accept -1.
	unlimited = math.MaxInt32
	// defaultLimit is the delivery limit of a quorum queue from version 4 on.
	defaultLimit = 20
)

func durableArguments() amqp091.Table {
	return amqp091.Table{"x-queue-type": "quorum", "x-delivery-limit": int64(unlimited)}
}

// settings are the arguments of a durable subscriber's queue. Policies are not visible over AMQP.
type settings struct {
	queue     string
	arguments amqp091.Table // empty if they cannot be read
	flags     map[string]bool
	version3  bool
}

var inequivalent = regexp.MustCompile(`(?s)inequivalent arg '([^']+)'.* but current is (?:none|(?:the value )?'([^']*)')`)

// readSettings finds the arguments of an existing queue. AMQP has no call that returns them, so it redeclares the queue
// until the server accepts. Each refusal names one argument that differs, and its value.
func (c *connection) readSettings(queue string) (settings, error) {
	version, _ := c.conn.Properties["version"].(string)
	s := settings{queue, durableArguments(), map[string]bool{"durable": true}, strings.HasPrefix(version, "3.")}
	for range 20 { // more than a queue has arguments
		err := c.withChannel(func(channel *amqp091.Channel) error {
			_, err := channel.QueueDeclare(queue, s.flags["durable"], s.flags["auto_delete"], false, false, s.arguments)
			return err
		})
		if !hasCode(err, amqp091.PreconditionFailed) && !isForbidden(err) {
			return s, err
		}
		reply, _ := errors.AsType[*amqp091.Error](err)
		match := inequivalent.FindStringSubmatch(reply.Reason)
		if match == nil { // forbidden, or the server has shortened the text
			break
		}
		name, value := match[1], match[2]
		switch number, err := strconv.ParseInt(value, 10, 64); {
		case name == "durable", name == "auto_delete":
			s.flags[name] = value == "true"
			clear(s.arguments) // a quorum queue has neither
		case strings.HasSuffix(match[0], "none"):
			delete(s.arguments, name)
		case err == nil && name != "x-dead-letter-exchange" && name != "x-dead-letter-routing-key":
			s.arguments[name] = number
		case name == "x-single-active-consumer":
			s.arguments[name] = value == "true"
		default:
			s.arguments[name] = value
		}
		if name == "x-queue-type" && value != "quorum" {
			delete(s.arguments, "x-delivery-limit")
		}
	}
	s.arguments = nil
	return s, nil
}

func (s settings) number(name string) (int64, bool) {
	n, ok := s.arguments[name].(int64)
	return n, ok
}

// deliveryLimit returns how often the queue redelivers a message before it drops it.
func (s settings) deliveryLimit() int64 {
	switch limit, set := s.number("x-delivery-limit"); {
	case set && limit >= 0:
		return limit
	case set, s.version3, s.arguments != nil && s.arguments["x-queue-type"] != "quorum":
		return unlimited
	}
	return defaultLimit
}

// losses lists the arguments under which the queue drops messages that its subscriber has not read.
func (s settings) losses() (all []broker.Loss) {
	add := func(refuse bool, setting, effect string) {
		all = append(all, broker.Loss{
			Cause:  fmt.Sprintf("queue %q has %s, so it %s", s.queue, setting, effect),
			Remedy: "move its messages to a queue of that name without " + setting, Refuse: refuse,
		})
	}
	dropsHead := s.arguments["x-overflow"] == nil || s.arguments["x-overflow"] == "drop-head"
	if n, set := s.number("x-max-length"); set && dropsHead {
		add(n < broker.MinMessages, fmt.Sprint("x-max-length ", n), "drops its oldest messages")
	}
	if n, set := s.number("x-max-length-bytes"); set && dropsHead {
		add(false, fmt.Sprint("x-max-length-bytes ", n), "drops its oldest messages")
	}
	for _, name := range []string{"x-message-ttl", "x-expires"} {
		if ms, set := s.number(name); set && ms < broker.MinAge.Milliseconds() {
			add(ms == 0, fmt.Sprint(name, " ", ms), fmt.Sprint("drops messages during an outage of ", time.Duration(ms)*time.Millisecond))
		}
	}
	if s.deliveryLimit() == 0 {
		add(true, "x-delivery-limit 0", "drops the messages in flight when a subscription ends")
	}
	if s.flags["auto_delete"] {
		add(false, "auto_delete true", "is deleted when its subscribers stop")
	}
	if !s.flags["durable"] {
		add(false, "durable false", "is deleted when the server restarts")
	}
	return all
}

// Audit implements [broker.Auditor].
func (d *driver) Audit(ctx context.Context, topic, durable string) ([]broker.Loss, error) {
	c, err := d.dial(ctx)
	if err != nil {
		return nil, err
	}
	defer c.close()
	defer context.AfterFunc(ctx, c.close)()
	queue := durableQueue(topic, durable)
	losses, err := c.queueLosses(queue)
	if err != nil || d.cfg.NoHistory {
		return losses, err
	}
	more, err := c.historyLosses(topic, queue)
	return append(losses, more...), err
}

func (c *connection) queueLosses(queue string) ([]broker.Loss, error) {
	if exists, err := c.queueExists(queue); !exists && !isForbidden(err) {
		return nil, err
	}
	s, err := c.readSettings(queue)
	if err != nil {
		return nil, err
	}
	losses := s.losses()
	if s.arguments == nil {
		return append(losses, broker.Loss{
			Cause:  fmt.Sprintf("the limits of queue %q cannot be checked", queue),
			Remedy: "grant the right to configure the queue, or check that it is bound and has no limit of length, age or deliveries", Unknown: true,
		}), nil
	}
	if limit := s.deliveryLimit(); limit < unlimited {
		if err = c.enqueue(rand.Text(), nil, nil); isForbidden(err) { // no queue has that name
			return append(losses, broker.Loss{
				Cause:  fmt.Sprintf("queue %q drops a message after %d redeliveries, such as restarts of its subscriber", queue, limit),
				Remedy: "set a policy with delivery-limit -1, or grant the right to write to amq.default",
			}), nil
		}
	}
	return losses, err
}

// historyLosses reports a loss if the user lacks the permissions that a replay needs.
func (c *connection) historyLosses(topic, queue string) ([]broker.Loss, error) {
	err := c.withChannel(func(channel *amqp091.Channel) error {
		_, err := readStream(channel, topic, "next", 1)
		return err
	})
	if err == nil { // the server checks the permission before it rejects the argument
		err = c.declareQueue(replayFlag(queue), amqp091.Table{"x-max-length": "invalid"})
	}
	switch {
	case isForbidden(err):
		return []broker.Loss{{
			Cause:  fmt.Sprintf("the subscriber of queue %q can miss the messages published before it first subscribed", queue),
			Remedy: fmt.Sprintf("grant the rights to read %q and to configure %q, or set Config.NoHistory", historyName(topic), replayFlag(queue)),
		}}, nil
	case hasCode(err, amqp091.NotFound), hasCode(err, amqp091.PreconditionFailed):
		return nil, nil
	}
	return nil, err
}
