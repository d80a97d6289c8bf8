package jetstream

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/messaging/broker"
)

// Subscribe implements [broker.Driver]. It does not use watermill-nats v2.1.3, which panics if a subscription ends
// while a message arrives.
func (d *driver) Subscribe(ctx context.Context, r broker.Request) (broker.Receiver, error) {
	topic := r.Topic
	stream, err := d.findStream(ctx, topic)
	if errors.Is(err, jetstream.ErrStreamNotFound) {
		if _, err = d.ensureStream(ctx, topic); err == nil {
			stream, err = d.findStream(ctx, topic)
		}
	}
	// A user who may not read the settings can still consume the stream that is named after the topic.
	info := &jetstream.StreamInfo{Config: jetstream.StreamConfig{Name: broker.NATSName(topic)}}
	if err == nil {
		info = stream.CachedInfo()
	} else if !errors.Is(err, nats.ErrPermissionViolation) {
		return nil, err
	}
	var cfg jetstream.ConsumerConfig
	if subject := broker.NATSSubject(topic); info.Config.Name != broker.NATSName(topic) ||
		len(info.Config.Subjects) > 1 && slices.Contains(info.Config.Subjects, subject) {
		cfg.FilterSubject = subject // the stream holds other topics too
	}
	if r.Durable != nil {
		if err := broker.Refusal(losses(info.Config)); err != nil {
			return nil, err
		}
		return d.subscribeDurable(ctx, r, info.Config.Name, cfg)
	}
	cfg.DeliverPolicy, cfg.AckPolicy = jetstream.DeliverNewPolicy, jetstream.AckNonePolicy
	cfg.MemoryStorage, cfg.InactiveThreshold = true, time.Minute
	cfg.Replicas = info.Config.Replicas // a single replica could be placed on a lost node
	consumer, err := d.putConsumer(ctx, info.Config.Name, cfg)
	if err != nil {
		return nil, err
	}
	p, err := newPuller(ctx, d, consumer, jetstream.DefaultMaxMessages)
	if err != nil {
		return nil, err
	}
	p.seen = info.State.LastSeq
	return func(out chan<- *message.Message) {
		if stream != nil {
			defer d.watchStream(ctx, stream, topic, p)()
		}
		p.run(ctx, out)
		cleanup, cancel := context.WithTimeout(context.Background(), cleanupTimeout)
		defer cancel()
		_ = d.js.DeleteConsumer(cleanup, consumer.Stream, consumer.Name) // otherwise it expires
	}, nil
}

// findStream returns the stream that is named after a topic, or else the one that covers its subject.
func (d *driver) findStream(ctx context.Context, topic string) (jetstream.Stream, error) {
	open := func(name string) (jetstream.Stream, error) {
		return request(ctx, d, "STREAM.INFO."+name, func(ctx context.Context) (jetstream.Stream, error) { return d.js.Stream(ctx, name) })
	}
	stream, err := open(broker.NATSName(topic))
	if !errors.Is(err, jetstream.ErrStreamNotFound) && !errors.Is(err, nats.ErrPermissionViolation) {
		return stream, err
	}
	name, err := request(ctx, d, "STREAM.NAMES", func(ctx context.Context) (string, error) {
		return d.js.StreamNameBySubject(ctx, broker.NATSSubject(topic))
	})
	if err != nil {
		return nil, err
	}
	return open(name)
}

// subscribeDurable creates or updates the consumer only if it is missing or unsuitable. A user of an existing consumer
// therefore needs no permission to change it.
func (d *driver) subscribeDurable(ctx context.Context, r broker.Request, stream string, cfg jetstream.ConsumerConfig) (broker.Receiver, error) {
	topic, durable := r.Topic, *r.Durable
	cfg.Durable, cfg.AckWait = broker.NATSName(durable), 10*time.Second
	if stream != broker.NATSName(topic) {
		cfg.Durable = broker.DeriveName(durable + "\x00" + topic)
	}
	var consumer *jetstream.ConsumerInfo
	existing, err := request(ctx, d, "CONSUMER.INFO."+stream+"."+cfg.Durable, func(ctx context.Context) (jetstream.Consumer, error) {
		return d.js.Consumer(ctx, stream, cfg.Durable)
	})
	if err != nil {
		consumer, err = d.putConsumer(ctx, stream, cfg)
	} else if setting := unsuitableSetting(existing.CachedInfo().Config, cfg.FilterSubject, broker.NATSSubject(topic)); setting == "" {
		consumer = existing.CachedInfo()
	} else if consumer, err = d.putConsumer(ctx, stream, cfg); err != nil {
		err = fmt.Errorf("consumer %q has %s and cannot be updated: reset that setting or delete the consumer: %w", cfg.Durable, setting, err)
	}
	if err != nil {
		return nil, err
	}
	p, err := newPuller(ctx, d, consumer, durablePrefetch)
	if err != nil {
		return nil, err
	}
	p.ordered = r.Ordered
	if r.Ordered && !r.Resumed {
		p.inherited = inherit(consumer)
	}
	return func(out chan<- *message.Message) {
		if r.Resumed && consumer.NumAckPending > 0 {
			backoff.Sleep(ctx, redeliveryTime(consumer))
		}
		p.run(ctx, out)
	}, nil
}

func (d *driver) putConsumer(ctx context.Context, stream string, cfg jetstream.ConsumerConfig) (*jetstream.ConsumerInfo, error) {
	consumer, err := request(ctx, d, "CONSUMER.CREATE."+stream, func(ctx context.Context) (jetstream.Consumer, error) {
		return d.js.CreateOrUpdateConsumer(ctx, stream, cfg)
	})
	if err != nil {
		return nil, err
	}
	return consumer.CachedInfo(), nil
}

// watchStream reports the stream's newest message to an idle puller, until stop is called. This detects a consumer that
// sends heartbeats but no messages, which can happen after the loss of a node.
func (d *driver) watchStream(ctx context.Context, stream jetstream.Stream, topic string, p *puller) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	done := make(chan struct{})
	go func() {
		defer close(done)
		for {
			select {
			case <-ctx.Done():
				return
			case <-p.idle:
			}
			last, err := request(ctx, d, ".GET."+p.consumer.Stream, func(ctx context.Context) (*jetstream.RawStreamMsg, error) {
				return stream.GetLastMsgForSubject(ctx, broker.NATSSubject(topic))
			})
			if err == nil {
				p.newest.Store(last.Sequence)
			} else if errors.Is(err, nats.ErrPermissionViolation) {
				return
			}
		}
	}()
	return func() { cancel(); <-done }
}
