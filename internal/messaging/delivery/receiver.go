package delivery

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/google/uuid"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/messaging/subscribe"
	"github.com/daybook-go/daybook/internal/store/pagesize"
	"github.com/daybook-go/daybook/internal/worker/demand"
	"github.com/daybook-go/daybook/outbox"
)

const (
	// backpressureLimit is how long a full buffer blocks the broker. After that, messages are dropped until there is
	// room again, and consumers read them from the outbox. Otherwise one slow process could stall the broker for all
	// subscribers.
	backpressureLimit = time.Second
	// warnEvery is the minimum interval between warnings about rejected messages.
	warnEvery = time.Minute
)

// item is an entry of the buffer. It holds a message, a notice that the relay has advanced, or an error that stops all
// consumers.
type item struct {
	outbox.Received
	err    error
	wakeUp bool // the relay's progress has changed; there is no message
}

func (r *item) size() int { return pagesize.Of(&r.RecordedEvent) }

// receiver moves messages from the broker into the buffer while a subscription has consumers.
type receiver struct {
	sub        *Subscription
	buffer     *buffer[item]
	stop, wait func()
	relay      relayProgress // guarded by sub.mu

	overflowing bool
	warnedAt    time.Time
	endedEpochs []uuid.UUID
}

// attach returns a new reader of the buffer. The first reader starts the receiver.
func (s *Subscription) attach(pace *demand.Pace) *reader[item] {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.followers) == 0 {
		r := &receiver{sub: s, buffer: newBuffer(s.cfg.Buffer, (*item).size)}
		tasks := []func(context.Context){r.run}
		if s.pool != nil {
			tasks = append(tasks, r.watchRelay)
		}
		s.receiver = r
		r.stop, r.wait = subscribe.Start(tasks...)
	}
	reader := s.receiver.buffer.reader()
	s.followers[reader] = pace
	return reader
}

// detach closes a reader. The last reader stops the receiver.
func (s *Subscription) detach(reader *reader[item]) {
	reader.close()
	s.mu.Lock()
	r := s.receiver
	delete(s.followers, reader)
	last := len(s.followers) == 0
	if last {
		s.receiver = nil
	}
	s.mu.Unlock()
	if !last {
		return
	}
	r.stop()
	r.buffer.close()
	r.wait()
	s.mu.Lock()
	idle := len(s.followers) == 0
	s.mu.Unlock()
	if idle {
		s.failures.Expire(0)
		s.setState(true, "standby", "no consumer is running")
	}
}

func (r *receiver) run(ctx context.Context) {
	r.sub.status.Run(ctx, r.sub.subscriber, r.sub.cfg.Topic, func(msg *message.Message) {
		r.sub.counts.received.Add(1)
		if it, ok := r.accept(ctx, msg); ok && !r.put(ctx, it) {
			msg.Nack() // shutting down; the broker may redeliver it to another process
			return
		}
		msg.Ack()
	})
}

// accept decodes and validates a message. It reports false if the message must be skipped.
func (r *receiver) accept(ctx context.Context, msg *message.Message) (item, bool) {
	got, err := outbox.Decode(msg)
	switch {
	case err != nil:
		r.reject("cannot be decoded", err)
	case got.Topic != r.sub.cfg.Topic:
		r.reject("belongs to another topic", fmt.Errorf("its topic header is %q", got.Topic))
	case got.Epoch != r.sub.rows.Epoch():
		return r.checkEpoch(ctx, got.Epoch)
	case got.Partition < 0 || got.Partition >= r.sub.rows.Partitions():
		r.reject("has an invalid partition", fmt.Errorf("partition %d of %d", got.Partition, r.sub.rows.Partitions()))
	default:
		return item{Received: got}, true
	}
	return item{}, false
}

// checkEpoch handles a message whose epoch differs from the one that the store had when it was opened. A message of an
// earlier epoch is skipped, because it was published before the database was restored. If the epoch is unknown, or the
// store's own epoch has changed, checkEpoch returns an error item that stops all consumers.
func (r *receiver) checkEpoch(ctx context.Context, epoch uuid.UUID) (item, bool) {
	if !slices.Contains(r.endedEpochs, epoch) {
		current, earlier, err := r.sub.rows.Epochs(ctx)
		if err != nil { // skipping is safe: gaps are filled from the outbox
			r.reject("belongs to another epoch", err)
			return item{}, false
		}
		r.endedEpochs = earlier
		switch {
		case current != r.sub.rows.Epoch():
			return item{err: &eventstore.HistoryError{
				Reason: fmt.Sprintf("the store's epoch has changed from %s to %s", r.sub.rows.Epoch(), current),
				Remedy: "restart the program, and rebuild the consumers that are ahead of the log",
			}}, true
		case !slices.Contains(earlier, epoch):
			return item{err: &eventstore.HistoryError{
				Reason: fmt.Sprintf("topic %q carries a message of epoch %s, but the store's epoch is %s", r.sub.cfg.Topic, epoch, current),
				Remedy: "find out which store publishes on this topic, or whether this database was restored without `daybook epoch new`",
			}}, true
		}
	}
	r.reject("belongs to an earlier epoch", fmt.Errorf("epoch %s", epoch))
	return item{}, false
}

func (r *receiver) reject(problem string, err error) {
	r.sub.counts.refused.Add(1)
	if time.Since(r.warnedAt) > warnEvery {
		r.warnedAt = time.Now()
		r.sub.log.Warn("skipped a message that "+problem, "error", err.Error(), "refused", r.sub.counts.refused.Load())
	}
}

// put adds an item to the buffer, or drops it if the buffer stays full for backpressureLimit. It reports false only if
// ctx has ended.
func (r *receiver) put(ctx context.Context, it item) bool {
	r.relieveBuffer()
	if full := !r.buffer.tryPut(it); !full || r.overflowing {
		r.overflowing = full
		return true
	}
	waiting, cancel := context.WithTimeout(ctx, backpressureLimit)
	defer cancel()
	err := r.buffer.put(waiting, it)
	r.overflowing = err != nil
	return err == nil || ctx.Err() == nil
}

// prerequisite returns the position up to which a consumer must have applied the partition before it can apply r. That
// is normally the position of the previous message.
//
// For a skip marker it is r's own position. A subscription then sees a gap, and reads the skipped message from the
// outbox. A redriven message is treated in the same way, in case its skip marker was lost.
func (r *item) prerequisite() eventstore.Position {
	if r.Kind == outbox.KindSkip || r.Redriven {
		return r.Position
	}
	return r.Previous
}
