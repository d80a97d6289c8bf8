package memory

import (
	"context"
	"fmt"
	"slices"

	"github.com/daybook-go/daybook/eventstore"
)

// WithStreamsLocked runs f while other appends to the streams are blocked; see [eventstore.StreamLocker]. Callers that
// wait for the same stream get its lock in arrival order.
//
// If f appends to a stream or idempotency key that was not passed to this call, and another caller holds its lock, the
// append returns [eventstore.ErrBusy].
func (s *Store) WithStreamsLocked(
	ctx context.Context, claim *eventstore.Claim, streams []eventstore.StreamID, f func(ctx context.Context, s eventstore.LockedStreams) error,
) error {
	names := make([]string, 0, len(streams)+1)
	for i, id := range streams {
		if err := id.Validate(); err != nil {
			return fmt.Errorf("%w (stream %d)", err, i+1)
		}
		names = append(names, streamPrefix+id.String())
	}
	if claim != nil {
		if err := claim.Validate(); err != nil {
			return err
		}
		names = append(names, keyLock(*claim))
	}
	slices.Sort(names)
	names = slices.Compact(names)
	if ctx.Value(lockedKey{s}) != nil {
		return &eventstore.InvalidError{
			Field: "ctx", Value: "", Reason: "belongs to an enclosing WithStreamsLocked call", Remedy: "lock all streams with one call",
		}
	}
	if err := ctx.Err(); err != nil {
		return fmt.Errorf("memory: lock streams: %w", err)
	}
	if err := s.lockAll(ctx, names); err != nil {
		return fmt.Errorf("memory: lock streams: %w", err)
	}
	l := &lockedStreams{store: s, held: names}
	defer l.release() // also when f panics
	if err := f(context.WithValue(ctx, lockedKey{s}, names), l); err != nil {
		return err
	}
	return l.commit(ctx)
}

// lockedStreams holds the locks of one WithStreamsLocked call, and buffers its append until the callback succeeds.
type lockedStreams struct {
	store    *Store
	held     []string
	appended bool
	batch    batch
	outcome  *storedOutcome
}

func (l *lockedStreams) Append(ctx context.Context, writes ...eventstore.Write) (eventstore.AppendResult, error) {
	prepared, ownIDs, err := prepare(ctx, writes)
	if err != nil {
		return eventstore.AppendResult{}, err
	}
	if err := l.lockForAppend(ctx, streamLocks(prepared)); err != nil {
		return eventstore.AppendResult{}, err
	}
	l.store.mu.Lock()
	defer l.store.mu.Unlock()
	if err := l.store.checkAppend(ctx, prepared, ownIDs); err != nil {
		return l.store.originalResult(prepared, ownIDs, err)
	}
	l.appended, l.batch = true, l.store.buildBatch(prepared)
	return l.batch.result, nil
}

func (l *lockedStreams) AppendOnce(
	ctx context.Context, claim eventstore.Claim, outcome eventstore.Outcome, writes ...eventstore.Write,
) (eventstore.Outcome, error) {
	prepared, ownIDs, err := prepareOnce(ctx, claim, outcome, writes)
	if err != nil {
		return eventstore.Outcome{}, err
	}
	if err := l.lockForAppend(ctx, append(streamLocks(prepared), keyLock(claim))); err != nil {
		return eventstore.Outcome{}, err
	}
	l.store.mu.Lock()
	defer l.store.mu.Unlock()
	if first, found, err := l.store.lookUpOutcome(claim); found || err != nil {
		return first, err
	}
	if err := l.store.checkAppend(ctx, prepared, ownIDs); err != nil {
		return eventstore.Outcome{}, err
	}
	l.appended, l.batch = true, l.store.buildBatch(prepared)
	l.outcome = l.store.buildOutcome(claim, outcome, prepared, l.batch)
	return copyOutcome(l.outcome.outcome), nil
}

// lockForAppend acquires the remaining locks that an append needs. It does not wait for a stream or key, because that
// would break the lock order and could deadlock. It does wait for the log lock, which is last in the order.
func (l *lockedStreams) lockForAppend(ctx context.Context, names []string) error {
	if l.appended {
		return &eventstore.InvalidError{
			Field: "appends", Value: "2", Reason: "exceed the limit of one per WithStreamsLocked call", Remedy: "pass all writes to one append",
		}
	}
	s := l.store
	s.mu.Lock()
	for _, name := range names {
		if slices.Contains(l.held, name) {
			continue
		}
		if !s.locks.tryLock(name) {
			s.mu.Unlock()
			return fmt.Errorf("memory: append: %w: another caller holds a stream or key that was not passed to WithStreamsLocked", eventstore.ErrBusy)
		}
		l.held = append(l.held, name)
	}
	s.mu.Unlock()
	if slices.Contains(l.held, logLock) {
		return nil
	}
	if err := s.lock(ctx, logLock); err != nil {
		return fmt.Errorf("memory: append: %w", err)
	}
	l.held = append(l.held, logLock)
	return nil
}

func (l *lockedStreams) commit(ctx context.Context) error {
	l.store.mu.Lock()
	defer l.store.mu.Unlock()
	if err := ctx.Err(); err != nil && l.appended {
		return fmt.Errorf("memory: append: %w", err)
	}
	l.store.publish(l.batch)
	if l.outcome != nil {
		l.store.outcomes.add(l.outcome)
	}
	return nil
}

func (l *lockedStreams) release() {
	l.store.mu.Lock()
	defer l.store.mu.Unlock()
	l.store.locks.releaseAll(l.held)
}
