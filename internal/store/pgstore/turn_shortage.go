package pgstore

import (
	"sync"
	"time"
)

const (
	// A shortage of turns is reported when shortageRefusals turns were refused within shortageWindow. Fewer cost little.
	shortageRefusals = 20
	shortageWindow   = time.Minute
	// shortageSilence is the least time between two reports.
	shortageSilence = time.Hour
)

// turnShortage counts the turns that a store refuses because all its connections for turns are in use.
type turnShortage struct {
	mu       sync.Mutex
	refusals int
	until    time.Time // when the count starts again
}

// note counts a refusal, and returns whether to report the shortage.
func (s *turnShortage) note(now time.Time) (report bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if now.After(s.until) {
		s.refusals = 0
		s.until = now.Add(shortageWindow)
	}
	if s.refusals++; s.refusals != shortageRefusals {
		return false
	}
	s.until = now.Add(shortageSilence)
	return true
}
