package aggregate

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/ctxvalue/keydetail"
	"github.com/daybook-go/daybook/internal/sentinel"
)

// command is one call of Handle or Transact, over all its attempts. attempt.go has the retry loop. This file turns the
// end of an attempt into the caller's result.
type command struct {
	store     Store
	operation string // with the aggregate, for errors and keys
	name      string // without, for metrics
	run       func(*Work) error
	config    handleConfig
	start     time.Time
	key       *commandKey // nil: without

	work          *Work                       // of the latest run
	sent          bool                        // the latest attempt sent an append
	conflicting   member                      // the aggregate whose conflict failed that append, or nil
	resumePoints  map[eventstore.StreamID]any // see [Work]
	streams       []eventstore.StreamID       // those of the command, as far as known
	keys          []queueKey                  // those to take
	heldQueues    []queueKey                  // those taken
	releaseQueues func()

	attempts, merged int
}

// refuse answers for a run that did not decide. With a key, a refusal that holds for good is stored first.
func (c *command) refuse(ctx context.Context, err error) (Receipt, error) {
	c.recordStreams()
	if c.key == nil {
		return Receipt{}, err
	}
	outcome, refused := c.key.refusalOutcome(err, c.work.refusals())
	if c.work.failed != nil || !refused {
		return c.resolveDuplicate(ctx, err)
	}
	_, streams, _ := c.work.writes()
	for _, s := range streams { // an erasure finds the refusal by the streams whose state it may quote
		outcome.Streams = append(outcome.Streams, eventstore.OutcomeStream{Stream: s.Stream, Version: s.Version - eventstore.Version(s.Events)})
	}
	stored, storeErr := c.key.storeOutcome(ctx, c.config.retry, outcome)
	switch {
	case errors.Is(storeErr, eventstore.ErrReusedKey):
		return c.resolveReusedKey(ctx, storeErr)
	case storeErr != nil:
		// The caller must not take as final what a repeat might not find.
		return Receipt{}, wrapStoreError(c.operation, fmt.Errorf("store the refusal: %w", storeErr))
	case stored.Repeated:
		return c.duplicateReceipt(stored)
	}
	c.key.markStored(outcome)
	return Receipt{}, err
}

// resolveDuplicate answers for a run that ended in an error that is no outcome: the command may have had one all the same.
func (c *command) resolveDuplicate(ctx context.Context, err error) (Receipt, error) {
	if c.key.likelyDuplicate || c.attempts > 1 {
		return Receipt{}, err // it was looked for
	}
	switch outcome, known, lookupErr := c.key.lookUp(ctx); {
	case known:
		return c.duplicateReceipt(outcome)
	case errors.Is(lookupErr, eventstore.ErrReusedKey):
		return Receipt{}, wrapStoreError(c.operation, lookupErr)
	}
	return Receipt{}, err
}

// receipt converts an outcome into the caller's result.
func (c *command) receipt(outcome eventstore.Outcome) (Receipt, error) {
	if outcome.Kind == eventstore.OutcomeRefused {
		outcome.Streams = nil // the first refusal reports no versions either
	}
	receipt := Receipt{
		Token: outcome.Token, RecordedAt: outcome.RecordedAt, Versions: outcome.Versions(), Result: outcome.Result, Repeated: outcome.Repeated,
		events: map[eventstore.StreamID]int{},
	}
	for _, s := range outcome.Streams {
		receipt.events[s.Stream] = s.Events
	}
	if c.key == nil {
		return receipt, nil
	}
	if reporter, ok := c.store.(keydetail.Reporter); ok && outcome.Repeated && c.key.unchecked {
		reporter.ReportUncheckedDuplicate(c.name)
	}
	return receipt, c.key.outcomeError(outcome)
}

// duplicateReceipt returns the outcome of an earlier call with the same key.
func (c *command) duplicateReceipt(outcome eventstore.Outcome) (Receipt, error) {
	outcome.Repeated = true
	return c.receipt(outcome)
}

// resolveReusedKey answers when the key turned out to be that of another request, or of this one, which has expired meanwhile.
func (c *command) resolveReusedKey(ctx context.Context, err error) (Receipt, error) {
	first, found, err := c.key.lookUpAliases(ctx, err)
	if !found {
		return Receipt{}, wrapStoreError(c.operation, err)
	}
	return c.duplicateReceipt(first)
}

// handleAppendError answers for an append that failed, and remembers what is needed to go on from there.
func (c *command) handleAppendError(ctx context.Context, err error) (Receipt, error) {
	c.conflicting = nil
	if c.work == nil { // it never came to a run
		return Receipt{}, wrapStoreError(c.operation, err)
	}
	c.recordStreams()
	if errors.Is(err, eventstore.ErrReusedKey) {
		return c.resolveReusedKey(ctx, err)
	}
	if conflict, ok := errors.AsType[*eventstore.ConflictError](err); ok {
		m := c.work.members[conflict.Stream]
		if m != nil && m.created() && conflict.Actual > 0 {
			return c.refuse(ctx, &ExistsError{Stream: conflict.Stream, Version: conflict.Actual})
		}
		c.conflicting = m
	}
	if refusal := c.inlineRefusal(err); refusal != nil {
		return c.refuse(ctx, refusal)
	}
	return Receipt{}, wrapStoreError(c.operation, err)
}

// inlineRefusal returns the refusal in the error of an append, or nil. An inline projection can enforce a rule across streams.
func (c *command) inlineRefusal(err error) error {
	// A failed append has broken the caller's transaction, so no refusal could be stored there.
	if _, inTx := c.store.(interface{ BoundToTransaction() }); inTx || !isRefusal(err) {
		return nil
	}
	for _, r := range slices.Concat(c.config.refusals, c.work.refusals()) {
		if !errors.Is(err, r.err) {
			continue
		}
		text := r.err.Error()
		if at := strings.LastIndex(err.Error(), text); at >= 0 { // keeps the details that follow
			text = err.Error()[at:]
		}
		return &sentinel.InlineRefusal{Code: r.code, Text: text, Err: err}
	}
	return nil
}

// recordStreams takes from a run which streams and lanes the command needs. Those of Handle are known before.
func (c *command) recordStreams() {
	queues, streams := c.work.touchedStreams()
	if len(streams) > 0 {
		c.keys, c.streams = queues, streams
	}
}

func (c *command) observe(receipt Receipt, err error) {
	if c.config.observer == nil {
		return
	}
	events := 0
	if err == nil && !receipt.Repeated {
		for _, n := range receipt.events {
			events += n
		}
	}
	c.config.observer.ObserveCommand(eventstore.CommandObservation{
		Name: c.name, Attempts: c.attempts, Merged: c.merged, Repeated: receipt.Repeated, Events: events, Duration: time.Since(c.start), Err: err,
	})
}
