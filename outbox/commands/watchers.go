package commands

import (
	"sync"

	"github.com/google/uuid"
)

// watchers wakes the calls of Queue.Watch in this process when a dispatcher in this process changes an operation.
var watchers = watchRegistry{watched: map[uuid.UUID]*watchedOperation{}}

// watchRegistry has an entry for each operation that is being watched.
type watchRegistry struct {
	mu      sync.Mutex
	watched map[uuid.UUID]*watchedOperation
}

type watchedOperation struct {
	watchers int
	changed  chan struct{}
}

// watch registers a watcher of an operation. The caller must call unwatch.
func (b *watchRegistry) watch(id uuid.UUID) {
	b.mu.Lock()
	defer b.mu.Unlock()
	l := b.watched[id]
	if l == nil {
		l = &watchedOperation{changed: make(chan struct{})}
		b.watched[id] = l
	}
	l.watchers++
}

func (b *watchRegistry) unwatch(id uuid.UUID) {
	b.mu.Lock()
	defer b.mu.Unlock()
	l := b.watched[id]
	if l.watchers--; l.watchers == 0 {
		delete(b.watched, id)
	}
}

// nextChange returns a channel that is closed at the operation's next change. Call it before reading the operation, so
// that no change is missed.
func (b *watchRegistry) nextChange(id uuid.UUID) <-chan struct{} {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.watched[id].changed
}

func (b *watchRegistry) notify(ids []uuid.UUID) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, id := range ids {
		if l := b.watched[id]; l != nil {
			close(l.changed)
			l.changed = make(chan struct{})
		}
	}
}
