// Package watch observes running commands: changes of their operations, their progress, and locks that block them.
package watch

import (
	"sync"

	"github.com/google/uuid"
)

// Operations has an entry for each operation that is being watched. The zero value is ready.
type Operations struct {
	mu      sync.Mutex
	watched map[uuid.UUID]*watchedOperation
}

type watchedOperation struct {
	watchers int
	changed  chan struct{}
}

// Watch registers a watcher of an operation. The caller must call Unwatch.
func (r *Operations) Watch(id uuid.UUID) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.watched == nil {
		r.watched = map[uuid.UUID]*watchedOperation{}
	}
	op := r.watched[id]
	if op == nil {
		op = &watchedOperation{changed: make(chan struct{})}
		r.watched[id] = op
	}
	op.watchers++
}

// Unwatch reverses Watch.
func (r *Operations) Unwatch(id uuid.UUID) {
	r.mu.Lock()
	defer r.mu.Unlock()
	op := r.watched[id]
	if op.watchers--; op.watchers == 0 {
		delete(r.watched, id)
	}
}

// NextChange returns a channel that is closed at the operation's next change. Call it before reading the operation, so
// that no change is missed. It returns nil if the operation has no watcher.
func (r *Operations) NextChange(id uuid.UUID) <-chan struct{} {
	r.mu.Lock()
	defer r.mu.Unlock()
	if op := r.watched[id]; op != nil {
		return op.changed
	}
	return nil
}

// Notify wakes the watchers of operations.
func (r *Operations) Notify(ids []uuid.UUID) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, id := range ids {
		if op := r.watched[id]; op != nil {
			close(op.changed)
			op.changed = make(chan struct{})
		}
	}
}
