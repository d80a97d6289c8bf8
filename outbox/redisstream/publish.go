package redisstream

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/ThreeDotsLabs/watermill-redisstream/pkg/redisstream"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/redis/go-redis/v9"

	"github.com/daybook-go/daybook/internal/messaging/broker"
)

const (
	// maxBatch and maxBatchBytes limit a transaction, which the server holds in memory and runs without a break.
	maxBatch      = 500
	maxBatchBytes = 1 << 20
)

var errTooLarge = errors.New("message too large")

// Publish stops at the first message that fails.
func (d *driver) Publish(ctx context.Context, topic string, messages []*message.Message) error {
	for accepted := 0; accepted < len(messages); {
		n, err := d.publishFirst(ctx, topic, messages[accepted:])
		accepted += n
		if err != nil && accepted > 0 {
			return &broker.PartialError{Accepted: accepted, Err: err}
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// publishFirst publishes the leading messages that fit one transaction, and returns how many Redis has confirmed.
func (d *driver) publishFirst(ctx context.Context, topic string, messages []*message.Message) (int, error) {
	entries, err := d.firstBatch(topic, messages)
	if len(entries) == 0 { // otherwise an invalid message begins the next batch
		return 0, err
	}
	accepted := make(chan int, 1) // the call can outlive Do
	err = d.calls.Do(ctx, func() error {
		n, err := d.add(ctx, topic, entries)
		accepted <- n
		return err
	})
	if len(accepted) == 0 {
		return 0, err
	}
	n := <-accepted
	if n == len(entries) {
		return n, nil
	}
	return n, err
}

// firstBatch converts messages up to the limits of a transaction, or up to an invalid message.
func (d *driver) firstBatch(topic string, messages []*message.Message) (entries []*redis.XAddArgs, _ error) {
	total := 0
	for i, msg := range messages {
		size := broker.Size(msg)
		total += size
		if i == maxBatch || i > 0 && total > maxBatchBytes {
			break
		}
		if size > d.cfg.MaxMessageBytes {
			return entries, fmt.Errorf("%w: %d bytes, and Config.MaxMessageBytes is %d", errTooLarge, size, d.cfg.MaxMessageBytes)
		}
		values, err := redisstream.DefaultMarshallerUnmarshaller{}.Marshal(topic, msg)
		if err != nil {
			return entries, err
		}
		entries = append(entries, &redis.XAddArgs{Stream: topic, Values: values})
	}
	return entries, nil
}

func (d *driver) add(ctx context.Context, stream string, entries []*redis.XAddArgs) (accepted int, _ error) {
	if err := d.checks.Run(stream, time.Minute, func() error { return d.warnAboutSettings(ctx, stream) }); err != nil {
		return 0, err
	}
	if err := d.planTrim(ctx, entries); err != nil {
		return 0, err
	}
	if len(entries) > 1 {
		if err := d.transactionCheck.Run("", time.Minute, func() error { return d.checkTransactions(ctx) }); err != nil {
			return 0, err
		}
		if !d.noTransactions.Load() {
			return d.addTogether(ctx, entries)
		}
	}
	return d.addEach(ctx, entries)
}

func (d *driver) addEach(ctx context.Context, entries []*redis.XAddArgs) (accepted int, _ error) {
	for i, entry := range entries {
		if err := d.client.XAdd(ctx, entry).Err(); err != nil {
			return i, err
		}
	}
	return len(entries), nil
}

// addTogether adds entries in one transaction. Redis discards it if it refuses to queue a command. A command that fails
// within EXEC stops no other, but its causes concern the key, so the later entries fail too.
//
// The client's TxPipeline would leave replies unread on a pooled connection if MULTI itself is refused.
func (d *driver) addTogether(ctx context.Context, entries []*redis.XAddArgs) (accepted int, _ error) {
	pipe := d.client.Pipeline()
	multi := pipe.Do(ctx, "multi")
	adds := make([]*redis.StringCmd, len(entries))
	for i, entry := range entries {
		adds[i] = pipe.XAdd(ctx, entry)
	}
	exec := pipe.Do(ctx, "exec")
	_, firstErr := pipe.Exec(ctx)
	switch {
	case isUnavailable(multi.Err()): // the right was withdrawn since the check, so each command ran by itself
		d.avoidTransactions(multi.Err())
		for i, add := range adds {
			if _, err := add.Result(); err != nil {
				return i, err
			}
		}
		return len(entries), nil
	case redis.HasErrorPrefix(firstErr, "EXECABORT"): // only EXEC was refused; single commands need no right to it
		d.transactionCheck.Forget("")
		return d.addEach(ctx, entries)
	case redis.IsReadOnlyError(firstErr) && exec.Err() != nil:
		// The server has become a replica, and has discarded the transaction. The client replaces such a connection only if
		// the first command of a request is refused, which MULTI is not.
		return d.addEach(ctx, entries)
	case firstErr != nil:
		return 0, firstErr
	}
	results, _ := exec.Val().([]any)
	for i, result := range results {
		if err, failed := result.(error); failed {
			return i, err
		}
	}
	if len(results) != len(entries) {
		return 0, fmt.Errorf("EXEC has confirmed %d of %d entries", len(results), len(entries))
	}
	return len(entries), nil
}

// checkTransactions runs an empty transaction. It has its own connection, which a server without EXEC leaves within MULTI.
func (d *driver) checkTransactions(ctx context.Context) error {
	client := connect(ctx, d.options)
	defer client.Close()
	pipe := client.Pipeline()
	pipe.Do(ctx, "multi")
	pipe.Do(ctx, "exec")
	switch _, err := pipe.Exec(ctx); {
	case err == nil:
		d.noTransactions.Store(false)
	case isReply(err):
		d.avoidTransactions(err)
	default:
		return err
	}
	return nil
}

func (d *driver) avoidTransactions(cause error) {
	if !d.noTransactions.Swap(true) {
		slog.Warn("redisstream: the server refuses transactions, so each message takes a request",
			"cause", cause.Error(), "remedy", "allow the publisher MULTI and EXEC")
	}
}
