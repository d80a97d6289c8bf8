package keydetail

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/google/uuid"
)

const (
	// maxCompared limits the comparisons of one write under keys that the attempt has already found in use.
	maxCompared = 16
	// After maxSearched consecutive keys that earlier attempts have used for other writes, the search continues in the
	// next block of numbers. A function that resumes after a timeout would otherwise never get past its earlier writes.
	// Keys are stored, so these values must not change.
	maxSearched = 128
	blockSize   = 1 << 20
	// maxTurn is how long a write may keep the others of its series waiting. A nested write therefore cannot deadlock.
	maxTurn = 5 * time.Second
)

// series numbers the keys of related writes in one [Attempt].
type series struct {
	id   uuid.UUID
	turn chan struct{} // full while a write has the turn

	mu       sync.Mutex
	highest  int   // the highest number that was taken
	unused   []int // sorted numbers below highest that are available
	skipped  []int // for each block that the search has left, the first number that is not in unused yet
	searched int   // consecutive new numbers that held other writes
	tries    int
	repeated chan struct{} // nil until a write asks for it; see nextRepeat
}

func newSeries(id uuid.UUID) *series { return &series{id: id, turn: make(chan struct{}, 1)} }

// awaitTurn waits until no other write has the turn, the series has stalled for maxTurn, or ctx ends.
func (s *series) awaitTurn(ctx context.Context) (release func()) {
	for seen := -1; ; {
		s.mu.Lock()
		tries := s.tries
		s.mu.Unlock()
		if tries == seen {
			return func() {}
		}
		seen = tries
		select {
		case s.turn <- struct{}{}:
			return func() { <-s.turn }
		case <-ctx.Done():
			return func() {}
		case <-time.After(maxTurn):
		}
	}
}

// nextRepeat returns a channel that is closed when the next write is found to be a repeat.
func (s *series) nextRepeat() <-chan struct{} {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.repeated == nil {
		s.repeated = make(chan struct{})
	}
	return s.repeated
}

// take returns the lowest available number above after. Unless reuse is set, it is one that was never taken.
func (s *series) take(after int, reuse bool) int {
	s.mu.Lock()
	defer s.mu.Unlock()
	if i, _ := slices.BinarySearch(s.unused, after+1); reuse && i < len(s.unused) {
		number := s.unused[i]
		s.unused = slices.Delete(s.unused, i, i+1)
		return number
	}
	if s.searched >= maxSearched {
		s.skipped = append(s.skipped, s.highest+1)
		s.highest = (s.highest/blockSize + 1) * blockSize
		s.searched = 0
	}
	s.highest++
	return s.highest
}

// record takes the result of trying a number.
func (s *series) record(number int, verdict Verdict) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.tries++
	if number == s.highest && verdict == Different {
		s.searched++
	} else if number == s.highest {
		s.searched = 0
	}
	if verdict == Repeated && s.repeated != nil {
		close(s.repeated)
		s.repeated = nil
	}
	if verdict == Unused || verdict == Different || verdict == Varied {
		s.makeAvailable(number)
		return
	}
	for i := range s.skipped { // the function may go on to repeat the writes that the search has skipped
		for next := &s.skipped[i]; number < *next && *next <= number+maxCompared && *next%blockSize != 0; *next++ {
			s.makeAvailable(*next)
		}
	}
}

func (s *series) makeAvailable(number int) {
	i, _ := slices.BinarySearch(s.unused, number)
	s.unused = slices.Insert(s.unused, i, number)
}
