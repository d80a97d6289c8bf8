package fair

import (
	"slices"
	"time"

	"github.com/daybook-go/daybook/internal/command/dispatch/limits"
	"github.com/daybook-go/daybook/internal/command/dispatch/queue"
)

// seatOf returns the limit of a line, or nil.
func (b *Board[T]) seatOf(l *Line[T]) *limits.Seat {
	if l.Kind == queue.Check || b.cfg.Limits == nil {
		return nil
	}
	return b.cfg.Limits.Seat(l.Lane.Type)
}

// limitDelay returns how long the limit of a line admits no attempt in this process, however many places are free.
func (b *Board[T]) limitDelay(l *Line[T]) time.Duration {
	if seat := b.seatOf(l); seat != nil {
		return seat.Delay()
	}
	return 0
}

// itemDelay returns 0 if the first item of a line can start on a free worker, and otherwise when to ask again.
func (b *Board[T]) itemDelay(l *Line[T], now time.Time) time.Duration {
	seat := b.seatOf(l)
	if wait := b.laneDelay(l, now); wait > 0 || seat == nil {
		return wait
	}
	seat.Want(l.Lane.Lane)
	if wait := max(seat.Delay(), seat.PlaceDelay(l.Lane.Tenant, limits.Extra{})); wait > 0 {
		return wait
	}
	// The items in memory would otherwise take every place before a command in the table could be claimed for it.
	if slices.ContainsFunc(b.limited[seat], func(rival *Line[T]) bool {
		return len(rival.items) == 0 && rival.HasDue(now) && b.compare(rival, l) < 0 && b.laneDelay(rival, now) == 0 &&
			b.hasRoom(rival, false) && seat.PlaceDelay(rival.Lane.Tenant, limits.Extra{}) == 0
	}) {
		return Never
	}
	return 0
}

// reportLimited tells the limits which lines wait only for them.
func (b *Board[T]) reportLimited(lines []*Line[T]) {
	if b.cfg.Limits == nil {
		return
	}
	clear(b.limited)
	lanes := map[*limits.Seat][]queue.Lane{}
	for _, l := range lines {
		seat := b.seatOf(l)
		b.limited[seat] = append(b.limited[seat], l)
		lanes[seat] = append(lanes[seat], l.Lane.Lane)
	}
	b.cfg.Limits.SetWaiting(lanes)
}
