package backoff

import "sync"

// Signal wakes all waiters on each broadcast. The zero value is ready to use.
type Signal struct {
	mu    sync.Mutex
	count uint64 // of broadcasts
	ch    chan struct{}
}

// Generation returns the number of broadcasts so far. A reader notes it before reading, so that it misses no broadcast
// between reading and waiting.
func (s *Signal) Generation() uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.count
}

// After returns a channel that is closed once there have been more than count broadcasts.
func (s *Signal) After(count uint64) <-chan struct{} {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.count > count {
		return closedChan
	}
	if s.ch == nil {
		s.ch = make(chan struct{})
	}
	return s.ch
}

// Broadcast wakes all waiters.
func (s *Signal) Broadcast() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.count++
	if s.ch != nil {
		close(s.ch)
		s.ch = nil
	}
}

var closedChan = func() chan struct{} {
	c := make(chan struct{})
	close(c)
	return c
}()
