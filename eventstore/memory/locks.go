package memory

import (
	"context"
	"fmt"
	"slices"

	"github.com/daybook-go/daybook/eventstore"
)

// lockTable maps the name of each held lock to its waiters, in arrival order. Store.mu guards it.
type lockTable map[string][]chan struct{}

// Lock names sort in the lock order: idempotency keys, then streams, then the log.
const (
	keyPrefix    = "1 "
	streamPrefix = "2 "
	logLock      = "3"
)

func streamLocks(writes []eventstore.Write) []string {
	names := make([]string, len(writes), len(writes)+2)
	for i, w := range writes {
		names[i] = streamPrefix + w.Stream.String()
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
			return &eventstore.InvalidError{
				Field: "Stream or Key", Value: name[len(streamPrefix):], Reason: "is locked by the enclosing WithStreamsLocked call",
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
