package delivery

import (
	"context"

	"github.com/daybook-go/daybook/eventstore"
)

// maxChecked is the longest range of positions that one statement searches for unrouted events. A consumer reads a longer
// one from the log, in pages.
const maxChecked = 50_000

// checkRouted lets the feed pass the pending messages and the relay's progress, or starts to catch up from the log. It
// does the latter if an event before them has no message, because its process lacked the route or it was imported.
// The topic's chain does not reveal that.
func (f *feed) checkRouted(ctx context.Context) error {
	if f.sub.cfg.Unrouted == nil {
		return nil
	}
	var through int64
	for _, it := range f.pending {
		if it.err == nil && !it.Position.After(f.logEnd) {
			through = max(through, it.Position.Ordinal())
		}
	}
	for _, relay := range f.sub.relayProgress() {
		through = max(through, relay.through.Ordinal())
	}
	after := max(f.routed.Ordinal(), f.lowest().Ordinal())
	if through <= after {
		return nil
	}
	routed, err := f.sub.isRouted(ctx, after, through)
	if routed {
		f.routed = eventstore.PositionAt(through)
	} else if err == nil {
		f.startCatchUp(eventstore.PositionAt(through))
	}
	return err
}

// routedRange is a range of positions, (after, through], in which every event has its message.
type routedRange struct{ after, through int64 }

// isRouted reports whether every event in (after, through] has its message. The feeds of a process share the answers.
func (s *Subscription) isRouted(ctx context.Context, after, through int64) (bool, error) {
	var known routedRange
	select {
	case known = <-s.routed:
		defer func() { s.routed <- known }()
	case <-ctx.Done():
		return false, ctx.Err()
	}
	if after < known.after || after > known.through {
		known = routedRange{after, after}
	}
	if through <= known.through || through-known.through > maxChecked {
		return through <= known.through, nil
	}
	s.mu.Lock()
	db := s.pool
	s.mu.Unlock()
	if unrouted, err := s.cfg.Unrouted(ctx, db, known.through, through); unrouted || err != nil {
		return false, err
	}
	known.through = through
	return true, nil
}
