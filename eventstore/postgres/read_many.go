package postgres

import (
	"context"
	"fmt"
	"math"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/ctxvalue/prefetch"
	"github.com/daybook-go/daybook/snapshot"
)

// readMany fetches the first page of each read in one round trip. On a log of many table partitions it fetches only the
// snapshots. It returns no results after a failure that single reads recover from.
func (s *Store) readMany(ctx context.Context, reads []prefetch.Read) ([]prefetch.Result, error) {
	snapshots, results := s.Snapshots(), make([]prefetch.Result, len(reads))
	b := snapshots.batch()
	settings := b.Len()
	for i, read := range reads {
		result := &results[i]
		if read.Fingerprint != "" {
			result.Snapshot = snapshot.Snapshot{Stream: read.Stream, Fingerprint: read.Fingerprint}
			result.Events = snapshots.queueLoad(ctx, b, &result.Snapshot, math.MaxInt64)
			continue
		}
		c := s.ranges.layout.Load().Open(read.Stream, read.Range)
		c.Queue(b)
		result.Events = func(yield func(eventstore.RecordedEvent, error) bool) {
			s.yieldEvents(ctx, s.pool, read.Stream, c, yield)
		}
	}
	if b.Len() == settings {
		return results, nil
	}
	if err := s.pool.SendBatch(ctx, b).Close(); s.resetOnStalePlan(err) {
		return nil, nil
	} else if err != nil {
		return nil, fmt.Errorf("postgres: read %d streams: %w", len(reads), markOutage(err))
	}
	return results, nil
}
