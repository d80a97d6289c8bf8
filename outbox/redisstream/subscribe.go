package redisstream

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/ThreeDotsLabs/watermill-redisstream/pkg/redisstream"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/google/uuid"
	"github.com/redis/go-redis/v9"

	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/brokerstatus"
	"github.com/daybook-go/daybook/internal/messaging/broker"
)

const (
	// abandonedAfter is the idle time after which a group member takes over the message of another.
	abandonedAfter = 5 * time.Second
	// claimInterval is how often a member looks for abandoned messages, and renews the claim on its own message.
	claimInterval = time.Second
	// blockTime is how long a read waits for an entry.
	blockTime = 100 * time.Millisecond
	// leaveTimeout is how long a subscription that ends may take to acknowledge or return its last message.
	leaveTimeout = time.Second
	// noEntry is an ID that no entry can have.
	noEntry = "0-0"
)

// subscription reads one stream. It replaces the subscriber of watermill-redisstream v1.4.5, which stops at an entry in
// another format, and claims its own message again if the handler is slow.
type subscription struct {
	driver *driver
	client *redis.Client
	// lifetime ends shortly after the subscription's context, so that the last message can be settled.
	lifetime context.Context
	stream   string

	last string // without a group: the ID of the last entry read

	group, consumer string
	nextClaim       time.Time
	behind          bool // the server has assigned entries to this consumer that it has not received
	// joined is set while an ordered subscription may lack entries that a crashed member has left.
	joined time.Time
}

func (d *driver) Subscribe(ctx context.Context, r broker.Request) (broker.Receiver, error) {
	topic, durable := r.Topic, r.Durable
	lifetime, disconnect := context.WithCancel(context.Background())
	defer context.AfterFunc(ctx, disconnect)() // until Subscribe returns
	options := d.options
	if options.ReadTimeout > 0 { // the client does not extend it for a read that blocks in a pipeline
		options.ReadTimeout += blockTime
	}
	s := &subscription{driver: d, client: connect(lifetime, options), lifetime: lifetime, stream: topic}
	start, step := s.findEnd, s.receiveNew
	if durable != nil && *durable != "" {
		s.group, s.consumer = *durable, uuid.NewString()
		start, step = s.join, s.receiveInGroup
	}
	if err := start(ctx); err != nil {
		defer disconnect()
		return nil, errors.Join(err, s.client.Close())
	}
	if r.Ordered {
		s.joined = time.Now()
	}
	report := brokerstatus.Reporter(ctx)
	return func(out chan<- *message.Message) {
		defer disconnect()
		defer s.client.Close()
		defer broker.CancelAfterGrace(ctx, lifetime, leaveTimeout, disconnect)()
		report(nil) // start has checked the permissions
		for retry := (backoff.Exponential{Max: time.Second}); ctx.Err() == nil; {
			err := step(ctx, out)
			if errors.Is(err, redis.Nil) {
				err = nil
			}
			switch report(err); {
			case err == nil:
				retry.Reset()
			case redis.HasErrorPrefix(err, "NOGROUP"):
				d.losses.Report(topic, s.group, fmt.Sprintf("Redis has lost group %q, and possibly its unread messages", s.group),
					"publish the lost messages again, and check the server's persistence")
				return
			case isFatal(err):
				return
			default:
				retry.Sleep(ctx)
			}
		}
	}, nil
}

// isFatal reports whether retrying cannot fix err. The subscription then ends, and the next Subscribe returns
// the error.
func isFatal(err error) bool {
	return slices.ContainsFunc([]string{"NOPERM", "NOAUTH", "WRONGPASS", "WRONGTYPE"},
		func(prefix string) bool { return redis.HasErrorPrefix(err, prefix) })
}

// findEnd positions the subscription after the newest entry. Reading from "$" would miss messages between two reads.
func (s *subscription) findEnd(ctx context.Context) error {
	newest, err := s.client.XRevRangeN(ctx, s.stream, "+", "-", 1).Result()
	if err != nil {
		return err
	}
	if s.last = noEntry; len(newest) > 0 {
		s.last = newest[0].ID
	}
	// This read only checks the user's permissions.
	if err := s.client.XRead(ctx, &redis.XReadArgs{Streams: []string{s.stream, "$"}, Block: -1}).Err(); !errors.Is(err, redis.Nil) {
		return err
	}
	return nil
}

func (s *subscription) receiveNew(ctx context.Context, out chan<- *message.Message) error {
	streams, err := s.client.XRead(ctx, &redis.XReadArgs{Streams: []string{s.stream, s.last}, Count: 16, Block: blockTime}).Result()
	for _, stream := range streams {
		for _, entry := range stream.Messages {
			if !deliver(ctx, out, entry) {
				return nil
			}
			s.last = entry.ID
		}
	}
	return err
}

// join joins the group. It creates the group only if it is missing, because that needs another permission and fails on
// a server that is out of memory.
func (s *subscription) join(ctx context.Context) error {
	if err := s.driver.checkSettings(ctx, s.client, s.stream); err != nil {
		return err
	}
	err := s.checkPermissions(ctx)
	if redis.HasErrorPrefix(err, "NOGROUP") {
		if err := s.client.XGroupCreateMkStream(ctx, s.stream, s.group, "0").Err(); err != nil && !redis.HasErrorPrefix(err, "BUSYGROUP") {
			return fmt.Errorf("create group %q: %w", s.group, err)
		}
		err = s.checkPermissions(ctx)
	}
	if err != nil {
		return err
	}
	s.driver.reportTrimmed(ctx, s.client, s.stream, s.group)
	// Every subscription adds a consumer. Removing old ones is optional.
	consumers, _ := s.client.XInfoConsumers(ctx, s.stream, s.group).Result()
	for _, c := range consumers {
		if c.Pending == 0 && c.Idle > 10*time.Minute && s.client.XGroupDelConsumer(ctx, s.stream, s.group, c.Name).Err() != nil {
			break
		}
	}
	return nil
}

// checkPermissions checks the user's permissions by running the commands of a group member in forms that have no effect.
func (s *subscription) checkPermissions(ctx context.Context) error {
	_, err := s.client.Pipelined(ctx, func(p redis.Pipeliner) error {
		p.XPending(ctx, s.stream, s.group)
		p.XReadGroup(ctx, &redis.XReadGroupArgs{Group: s.group, Consumer: s.consumer, Streams: []string{s.stream, noEntry}, Block: -1})
		p.XClaimJustID(ctx, &redis.XClaimArgs{Stream: s.stream, Group: s.group, Consumer: s.consumer, Messages: []string{noEntry}})
		p.XAck(ctx, s.stream, s.group, noEntry)
		return nil
	})
	if redis.HasErrorPrefix(err, "NOPERM") {
		return fmt.Errorf("allow XREADGROUP, XACK, XPENDING and XCLAIM on the stream: %w", err)
	}
	return err
}

// receiveInGroup delivers one entry. It reads none ahead, because a prefetched entry would look abandoned.
func (s *subscription) receiveInGroup(ctx context.Context, out chan<- *message.Message) error {
	entries, err := s.nextInGroup()
	if err != nil || len(entries) == 0 {
		return err
	}
	entry, began := entries[0], time.Now()
	release := s.hold(entry.ID)
	acked := deliver(ctx, out, entry)
	release()
	if !acked {
		return s.setIdle(entry.ID, abandonedAfter) // the next member need not wait
	}
	if time.Since(began) > claimInterval {
		s.driver.reportTrimmed(ctx, s.client, s.stream, s.group)
	}
	return s.client.XAck(s.lifetime, s.stream, s.group, entry.ID).Err() // after an error, the entry is claimed again
}

// nextInGroup returns at most one entry. Its deadline keeps the client's retries from hiding a silent server.
func (s *subscription) nextInGroup() ([]redis.XMessage, error) {
	ctx, cancel := context.WithTimeout(s.lifetime, max(broker.Silence, s.client.Options().ReadTimeout))
	defer cancel()
	entries, err := s.claimAbandoned(ctx)
	if err == nil && len(entries) == 0 && !s.joined.IsZero() {
		err = s.awaitPredecessors(ctx)
	} else if err == nil && len(entries) == 0 {
		entries, err = s.readNext(ctx)
	}
	if errors.Is(err, context.DeadlineExceeded) && ctx.Err() != nil {
		return nil, broker.ErrSilent
	}
	return entries, err
}

// awaitPredecessors clears s.joined once every pending entry has been claimed or renewed since then, and otherwise pauses.
// A live member renews its entry within [claimInterval], and that of a dead one becomes abandoned.
func (s *subscription) awaitPredecessors(ctx context.Context) error {
	idle := max(time.Since(s.joined), time.Millisecond) // the client logs a shorter time
	untouched, err := s.client.XPendingExt(ctx,
		&redis.XPendingExtArgs{Stream: s.stream, Group: s.group, Idle: idle, Start: "-", End: "+", Count: 1}).Result()
	if err != nil && !errors.Is(err, redis.Nil) {
		return err
	}
	if len(untouched) == 0 {
		s.joined = time.Time{}
	} else {
		backoff.Sleep(ctx, blockTime)
	}
	return nil
}

// readNext reads at most one new entry, and withholds it if an earlier one is pending for this consumer. That happens
// when a reply is lost, also without an error, because the client repeats the read.
func (s *subscription) readNext(ctx context.Context) (entries []redis.XMessage, _ error) {
	pipe := s.client.Pipeline()
	read := pipe.XReadGroup(ctx,
		&redis.XReadGroupArgs{Group: s.group, Consumer: s.consumer, Streams: []string{s.stream, ">"}, Count: 1, Block: blockTime})
	oldest := pipe.XPendingExt(ctx,
		&redis.XPendingExtArgs{Stream: s.stream, Group: s.group, Consumer: s.consumer, Start: "-", End: "+", Count: 1})
	if _, err := pipe.Exec(ctx); err != nil && !errors.Is(err, redis.Nil) {
		return nil, err
	}
	if streams := read.Val(); len(streams) > 0 {
		entries = streams[0].Messages
	}
	if pending := oldest.Val(); len(pending) > 0 && (len(entries) == 0 || pending[0].ID != entries[0].ID) {
		s.behind = true
		return nil, nil
	}
	return entries, oldest.Err()
}

// claimAbandoned takes over at most one entry. While the consumer is behind, that is its own oldest.
func (s *subscription) claimAbandoned(ctx context.Context) ([]redis.XMessage, error) {
	for s.behind || time.Now().After(s.nextClaim) {
		query := &redis.XPendingExtArgs{Stream: s.stream, Group: s.group, Idle: abandonedAfter, Start: "-", End: "+", Count: 1}
		if s.behind {
			query.Consumer = s.consumer
			query.Idle = 0
		}
		pending, err := s.client.XPendingExt(ctx, query).Result()
		if err != nil || len(pending) == 0 {
			s.behind = s.behind && err != nil
			s.nextClaim = time.Now().Add(claimInterval)
			return nil, err
		}
		entries, err := s.client.XClaim(ctx,
			&redis.XClaimArgs{Stream: s.stream, Group: s.group, Consumer: s.consumer, MinIdle: query.Idle, Messages: []string{pending[0].ID}}).Result()
		if errors.Is(err, redis.Nil) { // Redis 6 keeps a trimmed entry pending
			err = s.client.XAck(ctx, s.stream, s.group, pending[0].ID).Err()
		}
		if err != nil || len(entries) > 0 {
			return entries, err
		}
	}
	return nil, nil
}

// hold renews the claim on an entry until release is called.
func (s *subscription) hold(id string) (release func()) {
	ctx, cancel := context.WithCancel(s.lifetime)
	var renewing sync.WaitGroup
	renewing.Go(func() {
		for backoff.Sleep(ctx, claimInterval) {
			_ = s.setIdle(id, 0) // at worst, another member receives the entry too
		}
	})
	return func() {
		cancel()
		renewing.Wait()
	}
}

func (s *subscription) setIdle(id string, idle time.Duration) error {
	return s.client.Do(s.lifetime, "XCLAIM", s.stream, s.group, s.consumer, 0, id, "IDLE", idle.Milliseconds(), "JUSTID").Err()
}

// deliver repeats an entry until it is acknowledged, and reports false if ctx ends first.
func deliver(ctx context.Context, out chan<- *message.Message, entry redis.XMessage) bool {
	return broker.DeliverUntilAcked(ctx, out, func() *message.Message { return decode(entry) })
}

// decode converts an entry to a message. An entry in another format gets its entry ID as the message ID, and its fields
// as a JSON payload.
func decode(entry redis.XMessage) *message.Message {
	msg, err := redisstream.DefaultMarshallerUnmarshaller{}.Unmarshal(entry.Values)
	if err != nil {
		fields, _ := json.Marshal(entry.Values) // strings only
		return message.NewMessage(entry.ID, fields)
	}
	if msg.Metadata == nil {
		msg.Metadata = message.Metadata{}
	}
	return msg
}
