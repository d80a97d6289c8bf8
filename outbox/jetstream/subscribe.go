package jetstream

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/daybook-go/daybook/internal/broker"
)

// stallCheck is how long a subscriber waits for a message before it checks whether it has missed one.
const stallCheck = 5 * time.Second

// Subscribe does not use watermill-nats v2.1.3, which panics if a subscription ends while a message arrives.
func (d *driver) Subscribe(ctx context.Context, topic string, durable *string) (broker.Receiver, error) {
	var cfg jetstream.ConsumerConfig
	stream, err := d.js.Stream(ctx, broker.NATSName(topic))
	if errors.Is(err, jetstream.ErrStreamNotFound) {
		var name string
		if name, err = d.ensureStream(ctx, topic); err == nil {
			stream, err = d.js.Stream(ctx, name)
		}
	}
	if err != nil {
		return nil, err
	}
	info, prefetch := stream.CachedInfo(), jetstream.DefaultMaxMessages
	if subject := broker.NATSSubject(topic); info.Config.Name != broker.NATSName(topic) ||
		len(info.Config.Subjects) > 1 && slices.Contains(info.Config.Subjects, subject) {
		cfg.FilterSubject = subject // the stream holds other topics too
	}
	if durable == nil {
		cfg.DeliverPolicy, cfg.AckPolicy = jetstream.DeliverNewPolicy, jetstream.AckNonePolicy
		cfg.MemoryStorage, cfg.InactiveThreshold = true, time.Minute
		cfg.Replicas = info.Config.Replicas // a single replica could be placed on a lost node
	} else {
		cfg.Durable, cfg.AckWait = broker.NATSName(*durable), 10*time.Second
		if info.Config.Name != broker.NATSName(topic) {
			cfg.Durable = broker.DeriveName(*durable + "\x00" + topic)
		}
		prefetch = 32 // AckWait also runs for prefetched messages
	}
	consumer, err := stream.CreateOrUpdateConsumer(ctx, cfg)
	if err != nil {
		return nil, err
	}
	// Only missing heartbeats reveal that a restarted server has lost the consumer.
	messages, err := consumer.Messages(jetstream.PullExpiry(5*time.Second), jetstream.PullHeartbeat(time.Second), jetstream.PullMaxMessages(prefetch))
	if err != nil {
		return nil, err
	}
	return func(out chan<- *message.Message) {
		defer messages.Stop()
		if durable != nil {
			receiveDurable(ctx, messages, out)
			return
		}
		receiveNew(ctx, messages, out, info.State.LastSeq, func() (*jetstream.RawStreamMsg, error) {
			return stream.GetLastMsgForSubject(ctx, broker.NATSSubject(topic))
		})
		cleanup, cancel := context.WithTimeout(context.Background(), time.Second)
		defer cancel()
		_ = stream.DeleteConsumer(cleanup, consumer.CachedInfo().Name) // otherwise it expires
	}, nil
}

// receiveDurable ignores errors of Ack and Nak: the server then redelivers after AckWait.
func receiveDurable(ctx context.Context, messages jetstream.MessagesContext, out chan<- *message.Message) {
	// Draining returns the prefetched messages, so that the next subscriber does not wait for AckWait.
	drain := sync.OnceFunc(messages.Drain)
	defer context.AfterFunc(ctx, drain)()
	for {
		switch got, err := messages.Next(jetstream.NextMaxWait(stallCheck)); {
		case errors.Is(err, nats.ErrTimeout) && ctx.Err() == nil:
		case err != nil:
			return
		case ctx.Err() == nil && broker.Deliver(ctx, out, decode(got)):
			_ = got.Ack()
		default:
			if ctx.Err() != nil {
				drain() // first, or the message could come back to this subscriber
			}
			_ = got.Nak()
		}
	}
}

// receiveNew also ends when the stream advances without a delivery. After the loss of a node, a consumer can send
// heartbeats but no messages.
func receiveNew(ctx context.Context, messages jetstream.MessagesContext, out chan<- *message.Message,
	seen uint64, newest func() (*jetstream.RawStreamMsg, error),
) {
	defer context.AfterFunc(ctx, messages.Stop)()
	for {
		switch got, err := messages.Next(jetstream.NextMaxWait(stallCheck)); {
		case errors.Is(err, nats.ErrTimeout):
			if last, err := newest(); err == nil && last.Sequence > seen {
				return
			}
		case err != nil:
			return
		default:
			if meta, err := got.Metadata(); err == nil {
				seen = meta.Sequence.Stream
			}
			broker.Deliver(ctx, out, decode(got))
		}
	}
}

func decode(got jetstream.Msg) *message.Message {
	msg := message.NewMessage(got.Headers().Get(broker.UUIDHeader), got.Data())
	for name, values := range got.Headers() {
		if name != broker.UUIDHeader && name != nats.MsgIdHdr {
			msg.Metadata[name] = values[0]
		}
	}
	return msg
}
