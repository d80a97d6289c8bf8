package consumer

import (
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/pg/pagesize"
	"github.com/daybook-go/daybook/internal/worker/parking"
)

// sequencePages bounds how much of a log is read for one step where one sequence cannot be read by itself.
const sequencePages = 4

// queued reads what comes next of a sequence: everything that was passed by, up to what this owner has committed.
func (a *application) queued(seq parking.BlockedKey) (queue, error) {
	limit := a.w.cfg.BatchSize
	if a.w.probing {
		limit = 1
	}
	if a.keeps {
		return a.heldOf(seq, limit)
	}
	q := queue{through: eventstore.PositionAt(seq.First.Ordinal() - 1)}
	upTo := a.applied.At(seq.Partition)
	if !q.through.Before(upTo) {
		q.all = true
		return q, nil
	}
	if r, ok := a.w.source.(SequenceReader); ok {
		page, err := r.ReadSequence(a.work, seq.Partition, seq.PartitionKey, q.through, upTo, paged(a.lease.filter), limit)
		if err != nil {
			return q, a.lookedAt(err)
		}
		return q.reach(page.Events, page.Through, upTo), nil
	}
	for range sequencePages {
		page, err := a.w.source.ReadPage(a.work, q.through, paged(a.lease.filter), limit)
		if err != nil {
			return q, a.lookedAt(err)
		}
		before := q.through
		var own []eventstore.RecordedEvent
		for _, e := range page.Events {
			if e.PartitionKey == seq.PartitionKey && !e.Position.After(upTo) {
				own = append(own, e)
			}
		}
		if q = q.reach(own, page.Through, upTo); q.all || pagesize.Full(q.events, limit) || !q.through.After(before) {
			break
		}
	}
	return q, nil
}

func (q queue) reach(events []eventstore.RecordedEvent, through, upTo eventstore.Position) queue {
	q.events = append(q.events, events...)
	if through.After(q.through) {
		q.through = through
	}
	if !q.through.Before(upTo) {
		q.through, q.all = upTo, true
	}
	return q
}

// heldOf reads what is held, as far as it is there.
func (a *application) heldOf(seq parking.BlockedKey, limit int) (queue, error) {
	rows, err := parking.ReadHeld(a.work, a.db, a.lease.parked.Owner(), seq.Key, limit)
	if err != nil {
		return queue{}, a.unread(err)
	}
	q := queue{through: eventstore.PositionAt(seq.First.Ordinal() - 1)}
	for _, h := range rows {
		if !h.Present {
			return q, nil
		}
		q.events = append(q.events, h.Message)
		q.through = h.Message.Position
	}
	q.all = !pagesize.Full(q.events, limit)
	return q, nil
}
