package delivery

import (
	"context"
	"fmt"
	"math"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/command/protocol"
	"github.com/daybook-go/daybook/internal/store/pagesize"
	"github.com/daybook-go/daybook/internal/worker/demand"
)

type pageResult struct {
	page    protocol.OutboxPage
	began   time.Time
	highest eventstore.Position // the result of Rows.Highest when the read began
	err     error
}

// nextPage returns the next page to publish. At the end of the outbox it waits for new messages, and returns an empty
// page if other work becomes due first.
//
// It fails if cleanup has removed rows that this relay has not read, which can happen after the process was frozen. The
// remaining messages would then be published with wrong predecessors.
func (l *publishLoop) nextPage(ctx context.Context) (protocol.OutboxPage, error) {
	if len(l.remainder.Messages) > 0 {
		page := l.remainder
		l.remainder = protocol.OutboxPage{}
		return page, nil
	}
	if l.atEnd {
		if due, err := l.wait(ctx); err != nil || due {
			return protocol.OutboxPage{Through: l.through}, err
		}
	}
	var r pageResult
	switch {
	case l.prefetch != nil:
		select {
		case r = <-l.prefetch:
		case <-ctx.Done():
			return protocol.OutboxPage{}, ctx.Err()
		}
		l.prefetch = nil
	case l.atEnd:
		r = l.shared.read(ctx, l.read)
	default:
		r = l.readPage(l.read)
	}
	full := pagesize.FullOutbox(r.page.Messages, l.cfg.BatchSize)
	if l.atEnd { // a shared page includes the messages of other segments
		l.heads.observe(time.Now(), r.page.Messages)
		l.pace.observe(r.began, r.page.Messages, !r.page.Through.Before(r.highest))
		r.page.Messages = l.ownMessages(r.page.Messages)
	}
	if r.err == nil && r.page.Cleaned.After(l.read) {
		r.err = fmt.Errorf("cleanup has passed this relay and reached position %s: either another relay took over, "+
			"or the rows of %q were removed by hand: in that case set segments.floor to that position", r.page.Cleaned, relayName)
	}
	if r.err != nil {
		return protocol.OutboxPage{}, r.err
	}
	l.read = r.page.Through
	l.atEnd = !full
	if !l.atEnd {
		ahead, from := make(chan pageResult, 1), l.read
		l.prefetch = ahead
		l.readers.Go(func() { ahead <- l.readPage(from) })
	}
	return r.page, nil
}

// limitPage shortens a page so that Config.MaxParked is not exceeded even if the broker rejects every message in it.
// The rest becomes the next page. The limit must not be reached in the middle of a page, because blocked keys are
// committed only at its end. Messages with the same position stay together, even if they exceed the limit.
func (l *publishLoop) limitPage(page protocol.OutboxPage) protocol.OutboxPage {
	l.extraKeys = 0
	room := l.keysLeft()
	if room <= 0 || len(page.Messages) <= room {
		return page
	}
	n := room
	for n > 0 && page.Messages[n].Position == page.Messages[n-1].Position {
		n--
	}
	if n == 0 {
		for n = room; n < len(page.Messages) && page.Messages[n].Position == page.Messages[0].Position; n++ {
			l.extraKeys++
		}
	}
	if n == len(page.Messages) {
		return page
	}
	l.remainder = page
	l.remainder.Messages = page.Messages[n:]
	page.Messages, page.Through = page.Messages[:n:n], page.Messages[n-1].Position
	return page
}

// readPage reads the segment's messages after a position.
func (l *publishLoop) readPage(after eventstore.Position) pageResult {
	q := protocol.OutboxQuery{Partition: l.first, LastPartition: l.last, After: after, Limit: l.cfg.BatchSize}
	if l.first == 0 && l.last == math.MaxInt32 { // the only segment
		q.Partition, q.LastPartition = protocol.AllPartitions, 0
	}
	return readPage(l.ctx, l.rows, q)
}

func readPage(ctx context.Context, rows Rows, q protocol.OutboxQuery) pageResult {
	q.PageBytes = pagesize.Bytes
	began := time.Now()
	highest := rows.Highest()
	page, err := rows.ReadPage(ctx, q)
	if err == nil && page.Through.Before(q.After) {
		page.Through = q.After
	}
	return pageResult{page, began, highest, err}
}

// ownMessages returns a copy of the messages that belong to the segment. It does not modify all, which other segments
// share.
func (l *publishLoop) ownMessages(all []eventstore.OutboxMessage) []eventstore.OutboxMessage {
	mine := func(m *eventstore.OutboxMessage) bool { return m.Partition >= l.first && m.Partition <= l.last }
	n := 0
	for i := range all {
		if mine(&all[i]) {
			n++
		}
	}
	if n == 0 {
		return nil
	}
	own := make([]eventstore.OutboxMessage, 0, n)
	for i := range all {
		if mine(&all[i]) {
			own = append(own, all[i])
		}
	}
	return own
}

// wait blocks until a busy relay's pause has ended and there may be new messages. It reports true if a head message,
// a retry or a postponed commit becomes due first.
func (l *publishLoop) wait(ctx context.Context) (due bool, err error) {
	if l.retrying() && time.Since(l.readAt) >= readWhileRetrying {
		l.readAt = time.Now()
		return false, nil
	}
	if board := l.shared.pace.Board(); board != nil {
		l.term.Pace.Join(board)
	}
	demanded := l.term.Pace.Changed()
	until := l.nextDeadline()
	waiting := ctx
	if !until.IsZero() {
		var cancel context.CancelFunc
		waiting, cancel = context.WithDeadline(ctx, until)
		defer cancel()
		defer context.AfterFunc(demanded, cancel)()
	}
	if pause := l.pace.pause(time.Now()); pause > 0 && !backoff.Sleep(waiting, pause) {
		err = waiting.Err()
	} else {
		err = l.shared.wait(waiting, l.read)
	}
	switch {
	case err == nil:
		return false, nil
	case ctx.Err() != nil:
		return false, ctx.Err()
	case waiting.Err() != nil:
		return true, nil
	}
	return false, err
}

// nextDeadline returns when the next commit, head or retry is due, or zero if none is pending.
func (l *publishLoop) nextDeadline() (at time.Time) {
	if l.term.Applied().Floor().Before(l.through) {
		at = l.commitDue()
	}
	return backoff.Earliest(at, backoff.Earliest(l.heads.dueAt(l.through), l.nextRetry()))
}

// commitDue returns the time of the next checkpoint while the segment is caught up. Unless somebody waits for it, it
// rests until a page's worth of messages is published.
func (l *publishLoop) commitDue() time.Time {
	demands := l.term.Pace
	soonest := l.committedAt.Add(l.cfg.commitEvery)
	switch {
	case l.uncommitted >= l.cfg.BatchSize || demands.Wanted() || l.committedAt.IsZero():
		return soonest
	case demands.Tick() > demand.QuickTick:
		// The read of the same tick comes first.
		return demands.CheckpointDue(soonest).Add(demand.QuickTick)
	case l.uncommitted > 0 && !l.pace.busy:
		return soonest
	}
	return l.committedAt.Add(idleCommitFactor * l.cfg.commitEvery)
}
