package stage

import (
	"sync"
	"time"

	"github.com/google/uuid"
)

// sentGeneration is the least number of calls that a [Sent] remembers. It remembers at most twice as many.
const sentGeneration = 256

// Sent remembers the latest calls of one type that sagas in this process have committed. Their rows were new and open at
// that time, so a dispatcher in this process need not read them. The zero value is ready, and safe for concurrent use.
type Sent struct {
	mu           sync.Mutex
	newer, older map[uuid.UUID]time.Time
}

// Add records a committed call, unless a dispatcher has already asked for it. at is a time before the commit.
func (s *Sent) Add(id uuid.UUID, at time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if _, known := s.find(id); !known {
		s.set(id, at)
	}
}

// Take returns the time of a call, or the zero time if it is unknown. Only the first copy of a call gets a time.
func (s *Sent) Take(id uuid.UUID) time.Time {
	s.mu.Lock()
	defer s.mu.Unlock()
	at, _ := s.find(id)
	s.set(id, time.Time{})
	return at
}

func (s *Sent) find(id uuid.UUID) (at time.Time, known bool) {
	if at, known := s.newer[id]; known {
		return at, true
	}
	at, known = s.older[id]
	return at, known
}

func (s *Sent) set(id uuid.UUID, at time.Time) {
	if s.newer == nil || len(s.newer) >= sentGeneration {
		s.older = s.newer
		s.newer = map[uuid.UUID]time.Time{}
	}
	s.newer[id] = at
}
