package memory

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/covered"
	"github.com/daybook-go/daybook/internal/command/tagging"
	"github.com/daybook-go/daybook/internal/command/tagging/verdict"
)

// WithStreamsLocked runs f while other appends to the streams are blocked; see [eventstore.LockedStreams]. Callers that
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
	names = append(names, tagLocks(tagging.LocksFrom(ctx))...)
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
	covered.From(ctx).NoteWrite(l.batch.result.Token, false)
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

// lockTable maps the name of each held lock to its waiters, in arrival order. Store.mu guards it.
type lockTable map[string][]chan struct{}

// Lock names sort in the lock order: idempotency keys, then streams, then tags, then the log.
const (
	keyPrefix    = "1 "
	streamPrefix = "2 "
	tagPrefix    = "3 "
	logLock      = "4"
)

// streamLocks returns the names of the streams and tags that writes use.
func streamLocks(writes []eventstore.Write) []string {
	names := make([]string, len(writes), len(writes)+2)
	for i, w := range writes {
		names[i] = streamPrefix + w.Stream.String()
	}
	if a := verdict.Of(writes); a != nil {
		names = append(names, tagLocks(a.Locks)...)
	}
	return names
}

// lockedKey is the context key for the names of the locks that an enclosing WithStreamsLocked holds.
type lockedKey struct{ store *Store }

// withLocks waits until no other caller holds any of the named locks, and then calls do with s.mu held.
func (s *Store) withLocks(ctx context.Context, names []string, do func()) error {
	heldByCaller, _ := ctx.Value(lockedKey{s}).([]string)
	for _, name := range names {
		if slices.Contains(heldByCaller, name) {
			value := name[len(streamPrefix):]
			if strings.HasPrefix(name, tagPrefix) {
				value, _, _ = strings.Cut(value, " ") // the tag's value may be personal
			}
			return &eventstore.InvalidError{
				Field: "Stream or Key", Value: value, Reason: "is locked by the enclosing WithStreamsLocked call",
				Remedy: "append through the callback's LockedStreams",
			}
		}
	}
	s.mu.Lock()
	free := !slices.ContainsFunc(names, s.locks.held)
	if free {
		defer s.mu.Unlock()
		do()
		return nil
	}
	s.mu.Unlock()
	if err := s.lockAll(ctx, names); err != nil {
		return fmt.Errorf("memory: append: %w", err)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	defer s.locks.releaseAll(names)
	do()
	return nil
}

// lockAll sorts names and acquires the locks in that order. If ctx ends first, it releases them all. names must not
// contain duplicates.
func (s *Store) lockAll(ctx context.Context, names []string) error {
	slices.Sort(names)
	for i, name := range names {
		if err := s.lock(ctx, name); err != nil {
			s.mu.Lock()
			defer s.mu.Unlock()
			s.locks.releaseAll(names[:i])
			return err
		}
	}
	return nil
}

func (s *Store) lock(ctx context.Context, name string) error {
	s.mu.Lock()
	if s.locks.tryLock(name) {
		s.mu.Unlock()
		return nil
	}
	granted := make(chan struct{})
	s.locks[name] = append(s.locks[name], granted)
	s.mu.Unlock()
	select {
	case <-granted: // the previous holder passed the lock to this waiter
		return nil
	case <-ctx.Done():
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	select {
	case <-granted:
		s.locks.release(name)
	default:
		s.locks[name] = slices.DeleteFunc(s.locks[name], func(c chan struct{}) bool { return c == granted })
	}
	return ctx.Err()
}

func (l lockTable) held(name string) bool {
	_, held := l[name]
	return held
}

func (l lockTable) tryLock(name string) bool {
	if l.held(name) {
		return false
	}
	l[name] = nil
	return true
}

func (l lockTable) release(name string) {
	queue := l[name]
	if len(queue) == 0 {
		delete(l, name)
		return
	}
	l[name] = queue[1:]
	close(queue[0])
}

func (l lockTable) releaseAll(names []string) {
	for _, name := range names {
		l.release(name)
	}
}
