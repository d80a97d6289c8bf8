package broker

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/brokerstatus"
)

// logInterval is the pause between two warnings about one outage.
const logInterval = time.Minute

var errEnded = errors.New("the connection was lost, or the server ended the subscription")

// plainSubscription serves a reader that is no subscription or inbox, such as a Watermill router. Such a reader takes a
// closed channel for a shutdown, and has no health in which to show an outage.
type plainSubscription struct {
	from    *subscriber
	request Request

	mu              sync.Mutex
	logged          error // the last cause in the log; nil unless the subscription waits
	since, loggedAt time.Time
}

// start returns the error of the first attempt, so that a wrong address or password fails at once.
func (p *plainSubscription) start(ctx context.Context) (<-chan *message.Message, error) {
	ctx, leave := p.from.enter(ctx)
	messages, err := p.open(ctx)
	if err != nil {
		leave()
		return nil, err
	}
	p.request.Resumed = true
	out := make(chan *message.Message)
	go func() {
		defer leave()
		defer close(out)
		var retry backoff.Exponential
		for open := true; open; messages, open = p.reopen(ctx, &retry) {
			began := time.Now()
			p.forward(ctx, messages, out)
			if time.Since(began) > backoff.DefaultMax {
				retry.Reset()
			}
		}
	}()
	return out, nil
}

func (p *plainSubscription) open(ctx context.Context) (<-chan *message.Message, error) {
	monitor := &brokerstatus.Monitor{Report: func(err error) { p.report(ctx, err) }}
	messages, err := p.from.open(monitor.Attach(ctx), p.request)
	if err == nil && !monitor.Claimed() {
		p.report(ctx, nil)
	}
	return messages, err
}

// reopen tries until ctx ends, or until the driver refuses a topic that loses messages.
func (p *plainSubscription) reopen(ctx context.Context, retry *backoff.Exponential) (_ <-chan *message.Message, open bool) {
	p.report(ctx, errEnded)
	for retry.Sleep(ctx) {
		messages, err := p.open(ctx)
		if err == nil {
			return messages, true
		}
		if errors.As(err, new(RefusedError)) {
			p.log().Error("subscriber has stopped", "reason", err.Error())
			break
		}
		p.report(ctx, err)
	}
	return nil, false
}

// forward returns when messages is closed. A driver ends the context of a message when it stops waiting for the answer.
func (p *plainSubscription) forward(ctx context.Context, messages <-chan *message.Message, out chan<- *message.Message) {
	for msg := range messages {
		delivery := msg.Context()
		if ctx.Err() != nil || delivery.Err() != nil { // its predecessor may be unacknowledged
			continue
		}
		monitor := &brokerstatus.Monitor{Delivery: delivery}
		msg.SetContext(monitor.Attach(delivery))
		select {
		case out <- msg:
		case <-delivery.Done():
		}
	}
}

// report logs the beginning and the end of an outage. err is nil if messages can arrive.
func (p *plainSubscription) report(ctx context.Context, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if ctx.Err() != nil || err == errEnded && p.logged != nil {
		return
	}
	for _, c := range p.from.detachedConsumers() {
		if c.topic == p.request.Topic || p.request.Durable != nil && c.through == p.from {
			c.monitor.Report(err)
		}
	}
	if err == nil {
		if p.logged != nil {
			p.log().Info("subscriber no longer waits for the broker", "waited", time.Since(p.since))
		}
		p.logged = nil
		return
	}
	if p.logged == nil {
		p.since = time.Now()
	}
	if p.logged == nil || p.logged == errEnded || time.Since(p.loggedAt) >= logInterval {
		p.log().Warn("subscriber waits for the broker", "reason", err.Error())
		p.logged = err
		p.loggedAt = time.Now()
	}
}

func (p *plainSubscription) log() *slog.Logger {
	log := slog.With("topic", p.request.Topic, "broker", p.from.client.kind)
	if p.request.Durable == nil {
		return log.With("effect", "without a durable name, the subscriber can miss the messages of an outage")
	}
	return log.With("subscriber", *p.request.Durable)
}

// poisonHeader is set by Watermill's poison queue. Importing its package would add dependencies.
const poisonHeader = "reason_poisoned"

// publishContext returns the context within which msg is published. Watermill's middleware Timeout leaves a message with
// a cancelled context, with which it could never reach the poison queue. The context of its delivery then applies.
func publishContext(msg *message.Message) context.Context {
	ctx := msg.Context()
	if ctx.Err() == nil {
		return ctx
	}
	_, poisoned := msg.Metadata[poisonHeader]
	if monitor, ok := brokerstatus.From(ctx); ok && poisoned && monitor.Delivery != nil {
		return monitor.Delivery
	}
	return ctx
}
