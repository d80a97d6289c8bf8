package memory

import (
	"context"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/prefetch"
)

// applyLifecycle closes streams and starts periods after the events of writes were stored. The caller must hold s.mu.
func (s *Store) applyLifecycle(writes []eventstore.Write) {
	for _, w := range writes {
		if w.Closes {
			s.streams[w.Stream].closed = true
		}
		if w.PeriodStart > 0 {
			s.streams[w.Stream].period = s.version(w.Stream) - eventstore.Version(len(w.Events)-w.PeriodStart)
		}
	}
}

// periodStart returns the first version of the stream's current period if ctx asks reader to begin there, or else 0.
func (s *Store) periodStart(ctx context.Context, reader any, id eventstore.StreamID) eventstore.Version {
	if !prefetch.IsFromPeriod(ctx, reader) {
		return 0
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if st := s.streams[id]; st != nil {
		return st.period
	}
	return 0
}
