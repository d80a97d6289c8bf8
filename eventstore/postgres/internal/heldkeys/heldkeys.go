// Package heldkeys tracks the idempotency keys that are in progress in one process.
package heldkeys

import (
	"sync"
)

// Set tracks the idempotency keys that this process holds. The zero value is ready to use.
type Set struct {
	mu    sync.Mutex
	keys  map[int64]struct{}
	conns int32 // the number of held keys that use a connection
}

// Hold marks a key as held in this process. useConn reports whether the key may use one of the maxConns connections.
func (h *Set) Hold(lock int64, maxConns int32) (alreadyHeld, useConn bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if _, alreadyHeld := h.keys[lock]; alreadyHeld {
		return true, false
	}
	if h.keys == nil {
		h.keys = make(map[int64]struct{})
	}
	h.keys[lock] = struct{}{}
	if h.conns >= maxConns {
		return false, false
	}
	h.conns++
	return false, true
}

// Release ends a Hold. Pass the useConn that Hold returned.
func (h *Set) Release(lock int64, useConn bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	delete(h.keys, lock)
	if useConn {
		h.conns--
	}
}
