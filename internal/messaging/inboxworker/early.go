package inboxworker

import (
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/store/pagesize"
	"github.com/daybook-go/daybook/internal/worker/registry"
	"github.com/daybook-go/daybook/outbox/inbox"
)

// hold buffers a message that arrived before its predecessor.
func (f *feed) hold(it *item) {
	f.earlyCount += len(it.deliveries)
	f.early[it.Partition].add(it)
}

// resume routes the buffered messages of a partition, until it reaches a gap or the step is full.
func (f *feed) resume(ctx context.Context, s *step, partition int) error {
	for f.started[partition] && !s.full {
		it := f.early[partition].popReady(f.read[partition])
		if it == nil {
			return nil
		}
		f.earlyCount -= len(it.deliveries)
		switch result, err := f.route(ctx, s, it); {
		case err != nil || result == postponed:
			f.hold(it)
			s.full = true
			return err
		case result == held: // a redriven message is waiting for its skip marker
			return nil
		}
	}
	return nil
}

// resumeAll routes the buffered and stored messages whose predecessors have arrived, in all partitions.
func (f *feed) resumeAll(ctx context.Context, s *step) error {
	for p := range f.early {
		if err := f.resume(ctx, s, p); err != nil {
			return err
		}
		for g := f.gaps[p]; g != nil && !s.full && !g.previous.After(f.read[p]); g = f.gaps[p] {
			if more, err := f.resumeStored(ctx, s, p); err != nil || !more {
				return err
			}
		}
	}
	return nil
}

// resumeStored routes one page of a partition's stored messages. It reports false if the rest must wait for the next
// step.
func (f *feed) resumeStored(ctx context.Context, s *step, partition int) (bool, error) {
	page, err := f.in.readStored(ctx, f.db, partition, f.read[partition], f.limit)
	if err != nil {
		return false, err
	}
	if len(page) == 0 { // all stored messages have been routed
		delete(f.gaps, partition)
		f.stale[partition] = true
		return true, nil
	}
	for _, it := range page {
		f.gaps[partition] = &storedGap{first: it.Position, previous: it.Previous, since: it.since}
		if it.Previous.After(f.read[partition]) {
			return true, nil
		}
		if s.full {
			return false, nil
		}
		switch result, err := f.route(ctx, s, it); {
		case err != nil:
			return false, err
		case result == postponed:
			s.full = true
			return false, nil
		}
	}
	return true, nil
}

// spill moves buffered messages to the database after Config.HoldFor, when the buffer is full, or when their partition
// already has stored messages. They can then be acknowledged, which lets the broker deliver their predecessors.
func (f *feed) spill(s *step) {
	now := f.in.now()
	bufferFull := f.earlyCount > f.in.cfg.HoldAtMost || f.earlyBytes() >= pagesize.BufferBytes
	for p := range f.early {
		if len(f.early[p]) == 0 || !bufferFull && f.gaps[p] == nil && now.Sub(f.early[p].oldest()) < f.in.cfg.HoldFor {
			continue
		}
		if !f.started[p] && f.startAtRecent(p) {
			continue // the next step resumes the partition
		}
		rest := f.early[p]
		f.early[p] = nil
		for _, it := range rest {
			f.earlyCount -= len(it.deliveries)
			switch {
			case !f.started[p]: // it precedes the partition's start position
				f.unacked = append(f.unacked, it.deliveries...)
			case !it.Previous.After(f.read[p]): // a redriven message whose skip marker was lost
				it.overdue = true
				f.pending = append(f.pending, it)
			default:
				f.store(s, it)
			}
		}
	}
}

// store adds an early message to the step as a gap row.
func (f *feed) store(s *step, it *item) {
	s.queue = append(s.queue, func(b *pgx.Batch) { f.in.queueStore(b, it) })
	f.unacked = append(f.unacked, it.deliveries...)
	f.in.state.stored.Add(1)
	p := it.Partition
	if g := f.gaps[p]; g == nil {
		f.gaps[p] = &storedGap{first: it.Position, previous: it.Previous, since: it.since}
	} else if it.Position.Before(g.first) {
		g.first, g.previous = it.Position, it.Previous
	}
}

// nextDeadline returns the next time at which a buffered message must be stored or a gap reported. It is zero if there
// is none.
func (f *feed) nextDeadline() (due time.Time) {
	for _, buf := range f.early {
		if len(buf) > 0 {
			due = backoff.Earliest(due, buf.oldest().Add(f.in.cfg.HoldFor))
		}
	}
	for _, g := range f.gaps {
		// Compare with the last report, not with the current time: a gap that became due in between must still be
		// reported.
		if at := g.since.Add(f.in.cfg.GapAfter); at.After(f.reportedAt) {
			due = backoff.Earliest(due, at)
		}
	}
	if len(f.missed) > 0 {
		due = backoff.Earliest(due, f.missed[0].since.Add(f.in.cfg.GapAfter))
	}
	return due
}

// reportGaps reports the gaps that have lasted for Config.GapAfter.
func (f *feed) reportGaps() {
	var gaps []inbox.Gap
	now := f.in.now()
	f.reportedAt = now
	f.reportMissed(now)
	for p := range f.early {
		g := inbox.Gap{Partition: p, Applied: f.read[p]}
		if stored := f.gaps[p]; stored != nil {
			g.Missing, g.Since = stored.previous, stored.since
		}
		if buf := f.early[p]; f.started[p] && len(buf) > 0 {
			g.Since = backoff.Earliest(g.Since, buf.oldest())
			if g.Missing.IsZero() || buf[0].Previous.Before(g.Missing) {
				g.Missing = buf[0].Previous
			}
		}
		if !g.Since.IsZero() && now.Sub(g.Since) >= f.in.cfg.GapAfter && g.Missing.After(g.Applied) {
			gaps = append(gaps, g)
		}
	}
	f.in.setGaps(gaps)
}

func (it *item) size() int { return pagesize.Of(&it.RecordedEvent) }

// earlyBytes returns the size of the buffered early messages, including duplicates.
func (f *feed) earlyBytes() (size int) {
	for _, partition := range f.early {
		for _, it := range partition {
			size += it.size() * max(len(it.deliveries), 1)
		}
	}
	return size
}

// holdUntilStarted buffers a message of a partition that has no start position yet; see [inbox.AtHead]. Head messages are
// rare, so a recent message does not wait for one. It waits only for Config.HoldFor, in case its predecessor arrives
// late.
func (f *feed) holdUntilStarted(ctx context.Context, it *item) error {
	if f.startTime.IsZero() {
		stored, err := registry.Lookup(ctx, f.db, registry.Ref(f.in.ref))
		if err != nil {
			return fmt.Errorf("inbox: read the start time of %s: %w", f.in.ref, err)
		}
		f.startTime = stored.Since
	}
	it.recent = !it.Redriven && it.RecordedAt.After(f.startTime)
	f.hold(it)
	if it.Previous.IsZero() {
		f.startAtRecent(it.Partition)
	}
	return nil
}

// startAtRecent starts a partition just before its first recent buffered message. It reports false if there is none.
func (f *feed) startAtRecent(partition int) bool {
	for _, it := range f.early[partition] {
		if it.recent {
			f.started[partition], f.read[partition] = true, it.Previous
			return true
		}
	}
	return false
}
