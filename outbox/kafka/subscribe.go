package kafka

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/IBM/sarama"
	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill-kafka/v3/pkg/kafka"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/brokerstatus"
	"github.com/daybook-go/daybook/internal/messaging/broker"
)

const (
	// leaveTimeout is how long a subscription that ends may take to commit its offsets and leave its group.
	leaveTimeout = 3 * time.Second
	// probeInterval is the pause between two checks of a subscription.
	probeInterval = 2 * time.Second
	// steadyAfter is how long a connection to a group must last before the pauses between connections start again.
	steadyAfter = 10 * time.Second
)

// subscription extends Watermill's subscriber through its hooks, by acting as its logger, tracer and unmarshaler.
type subscription struct {
	watermill.NopLogger
	driver         *driver
	cluster        cluster
	topic, durable string
	name, group    string // in Kafka; group is empty unless the subscription is durable
	stop           context.CancelFunc
	report         func(error)
	joined         atomic.Bool // the subscription has a session in its group
	pace           func()      // called before each connection to the group

	mu   sync.Mutex
	next map[int32]int64 // the expected offset of each claimed partition
	// trustedUntil suspends gap checks, so that a topic with transaction markers is not checked at each marker.
	trustedUntil time.Time
}

func (d *driver) Subscribe(ctx context.Context, r broker.Request) (_ broker.Receiver, err error) {
	name, durable := r.Topic, r.Durable
	lifetime, disconnect := context.WithCancel(context.Background())
	defer context.AfterFunc(ctx, disconnect)() // until Subscribe returns
	ctx, stop := context.WithCancel(ctx)
	defer func() {
		if err != nil {
			stop()
			disconnect()
		}
	}()
	s := &subscription{driver: d, cluster: connect(lifetime, d.servers, d.settings), topic: name, name: TopicName(name), stop: stop}
	s.report, s.pace = brokerstatus.Reporter(ctx), pacer(ctx)
	settings := *s.cluster.settings
	settings.Consumer.Return.Errors = durable != nil // Watermill reads only the errors of a group
	cfg := kafka.SubscriberConfig{Brokers: d.servers, OverwriteSaramaConfig: &settings, Unmarshaler: s, Tracer: s}
	if durable != nil {
		s.durable, s.group = *durable, s.name+"."+*durable
		cfg.ConsumerGroup, settings.Consumer.Offsets.Initial = s.group, sarama.OffsetOldest
	}
	if err := s.cluster.withTopic(s.name, s.prepare); err != nil {
		return nil, err
	}
	subscriber, err := kafka.NewSubscriber(cfg, s)
	if err != nil {
		return nil, err
	}
	receive, err := broker.Forward(ctx, subscriber, s.name)
	if err != nil {
		return nil, err
	}
	return func(out chan<- *message.Message) {
		var probing sync.WaitGroup
		defer probing.Wait()
		defer stop()
		defer disconnect()
		probing.Go(func() { s.probe(ctx) })
		broker.CancelAfterGrace(ctx, lifetime, leaveTimeout, disconnect)
		receive(out)
	}, nil
}

// pacer returns a function that waits longer and longer while its calls follow each other closely, or until ctx ends.
// Watermill connects again at once whenever it cannot join a group.
func pacer(ctx context.Context) func() {
	var pauses backoff.Exponential
	var last time.Time
	return func() {
		if time.Since(last) < steadyAfter {
			pauses.Sleep(ctx)
		} else {
			pauses.Reset()
		}
		last = time.Now()
	}
}

func (s *subscription) prepare(t topic) error {
	d := s.driver
	verified, err := t.prepare(!d.cfg.NoCreate, d.cfg.AllowDataLoss || s.group == "") // new messages are not compacted yet
	if err != nil {
		return err
	}
	if verified {
		d.compacted.Delete(s.group)
	} else if err, ok := d.compacted.Load(s.group); ok {
		return broker.RefusedError{Err: err.(error)}
	}
	return t.checkPermissions(s.group)
}

// probe reports whether the cluster serves the topic, until ctx ends. sarama retries forever, and reveals few errors.
func (s *subscription) probe(ctx context.Context) {
	for ctx.Err() == nil {
		lifetime, disconnect := context.WithCancelCause(ctx)
		silence := time.AfterFunc(broker.Silence, func() { disconnect(broker.ErrSilent) })
		err := connect(lifetime, s.driver.servers, s.driver.settings).withTopic(s.name, func(t topic) error {
			for {
				if err := t.ping(); err != nil {
					return err
				}
				if s.group == "" || s.joined.Load() {
					s.report(nil)
				}
				silence.Reset(probeInterval + broker.Silence)
				if !backoff.Sleep(ctx, probeInterval) {
					return nil
				}
			}
		})
		if silence.Stop(); ctx.Err() == nil {
			s.report(cmp.Or(context.Cause(lifetime), err))
		}
		disconnect(nil)
		backoff.Sleep(ctx, probeInterval)
	}
}

// ping fails unless the leader of each partition lets the user read. It fetches past the end, so it transfers no records.
func (t topic) ping() error {
	if err := t.find(); err != nil {
		return err
	}
	partitions, err := t.client.Partitions(t.name)
	asked := map[int32]bool{}
	for _, partition := range partitions {
		leader, err := t.client.Leader(t.name, partition)
		if err == nil && !asked[leader.ID()] {
			asked[leader.ID()] = true
			_, err = t.fetch(partition, math.MaxInt64)
		}
		if err != nil && !errors.Is(err, sarama.ErrOffsetOutOfRange) {
			return fmt.Errorf("read partition %d: %w", partition, err)
		}
	}
	return err
}

// With implements [watermill.LoggerAdapter].
func (s *subscription) With(watermill.LogFields) watermill.LoggerAdapter { return s }

// Error reports why the subscription cannot join its group. It also ends a subscription that has lost its permissions,
// so that the next Subscribe returns the error.
func (s *subscription) Error(_ string, err error, _ watermill.LogFields) {
	refused := errors.Is(err, sarama.ErrTopicAuthorizationFailed) || errors.Is(err, sarama.ErrGroupAuthorizationFailed) ||
		errors.Is(err, sarama.ErrSASLAuthenticationFailed)
	if err != nil && (refused || s.group != "" && !s.joined.Load()) {
		s.report(err)
	}
	if refused {
		s.stop()
	}
}

// Unmarshal implements [kafka.Unmarshaler]. It accepts any record, but stops a group at a gap left by compaction.
func (s *subscription) Unmarshal(record *sarama.ConsumerMessage) (*message.Message, error) {
	if s.group != "" && !s.driver.cfg.AllowDataLoss {
		if err := s.advance(record.Partition, record.Offset); err != nil {
			return nil, err
		}
	}
	return kafka.DefaultMarshaler{}.Unmarshal(record)
}

func (s *subscription) advance(partition int32, offset int64) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if next, known := s.next[partition]; known && offset > next && time.Now().After(s.trustedUntil) {
		if err := s.cluster.withTopic(s.name, func(t topic) error { return s.checkGap(t, partition, next, offset) }); err != nil {
			return err
		}
		s.trustedUntil = time.Now().Add(time.Minute)
	}
	s.next[partition] = offset + 1
	return nil
}

// checkGap fails if a gap in the offsets was left by compaction, and not by transaction markers. It detects compaction
// that was turned on after Subscribe, and works for users who may not read the topic's settings.
func (s *subscription) checkGap(t topic, partition int32, from, to int64) error {
	if err := t.find(); err != nil {
		return err
	}
	verified, err := t.checkSettings()
	if verified {
		return nil
	}
	if err == nil {
		batches, fetchErr := t.fetch(partition, from)
		if fetchErr != nil {
			return fetchErr
		}
		for _, records := range batches {
			if b := records.RecordBatch; b != nil && (b.Control || b.IsTransactional) && b.FirstOffset <= from && from <= b.LastOffset() {
				return nil
			}
		}
		err = fmt.Errorf("topic %q is compacted: partition %d lacks the offsets %d to %d: "+
			"set cleanup.policy=delete, and grant this user DescribeConfigs on the topic to continue after the gap", t.name, partition, from, to-1)
	}
	s.driver.compacted.Store(s.group, err)
	s.stop()
	return err
}

// findOffsets finds the first offset of each claimed partition, and reports records that retention has deleted unread. sarama
// would skip to the oldest record without an error.
func (s *subscription) findOffsets(t topic, partitions []int32) error {
	if err := t.find(); err != nil {
		return err
	}
	admin, err := sarama.NewClusterAdminFromClient(t.client)
	if err != nil {
		return err
	}
	offsets, err := admin.ListConsumerGroupOffsets(s.group, map[string][]int32{t.name: partitions})
	if err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.next = map[int32]int64{}
	for _, partition := range partitions {
		committed := offsets.GetBlock(t.name, partition)
		if committed == nil || committed.Err != sarama.ErrNoError {
			return fmt.Errorf("the offset of group %q in partition %d is not available", s.group, partition)
		}
		oldest, err := t.client.GetOffset(t.name, partition, sarama.OffsetOldest)
		if err != nil {
			continue // a partition without a leader must not hold up the others
		}
		if s.next[partition] = max(committed.Offset, oldest); committed.Offset >= 0 && committed.Offset < oldest {
			s.driver.losses.Report(s.topic, s.durable,
				fmt.Sprintf("Kafka deleted the offsets %d to %d of partition %d before group %q had read them", committed.Offset, oldest-1, partition, s.group),
				"publish the lost messages again, and raise retention.ms or retention.bytes")
		}
	}
	return nil
}

type groupHandler struct {
	sarama.ConsumerGroupHandler
	s *subscription
}

func (h groupHandler) Setup(session sarama.ConsumerGroupSession) error {
	if partitions := session.Claims()[h.s.name]; len(partitions) > 0 {
		if err := h.s.cluster.withTopic(h.s.name, func(t topic) error { return h.s.findOffsets(t, partitions) }); err != nil {
			return err
		}
	}
	h.s.joined.Store(true)
	return h.ConsumerGroupHandler.Setup(session)
}

func (h groupHandler) Cleanup(session sarama.ConsumerGroupSession) error {
	h.s.joined.Store(false)
	return h.ConsumerGroupHandler.Cleanup(session)
}

// partitionConsumer ends a subscription without a group when one of its partitions stops, for example because retention
// has deleted its next record. Watermill would continue with only the other partitions.
type partitionConsumer struct {
	sarama.PartitionConsumer
	stop context.CancelFunc
}

func (p partitionConsumer) Close() error {
	p.stop()
	return p.PartitionConsumer.Close()
}

// The following methods implement [kafka.SaramaTracer].

func (s *subscription) WrapConsumerGroupHandler(h sarama.ConsumerGroupHandler) sarama.ConsumerGroupHandler {
	s.pace()
	return groupHandler{h, s}
}

func (s *subscription) WrapPartitionConsumer(p sarama.PartitionConsumer) sarama.PartitionConsumer {
	return partitionConsumer{p, s.stop}
}

func (*subscription) WrapConsumer(c sarama.Consumer) sarama.Consumer { return c }

func (*subscription) WrapSyncProducer(_ *sarama.Config, p sarama.SyncProducer) sarama.SyncProducer {
	return p
}
