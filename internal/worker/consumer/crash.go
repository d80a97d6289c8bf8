package consumer

import (
	"context"
	"errors"
	"fmt"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/worker/crash"
	"github.com/daybook-go/daybook/internal/worker/parking"
)

// notedBatches is the number of batches that get notes after a crash. The first is usually the interrupted one.
const notedBatches = 3

// recovery decides which work gets notes while the process is watched. Retries and drains always do, because they can be
// due at any time.
type recovery struct {
	exempt    bool // the current batch or slice needs no notes
	repeats   bool // the last batch needed notes, but has left all its events to the next
	batches   crash.Allowance
	newest    map[int]eventstore.Position // by partition, of the messages that a broker has delivered
	bulkKills bool                        // processes keep dying in a Bulk, so any batch may have the cause
}

// mayHaveKilled reports whether a new batch of the feed may have been running when a process died.
func (l *batchLoop) mayHaveKilled(batch Batch) bool {
	if len(batch.Events) == 0 || !crash.Watched(l.Pool) {
		return false
	}
	r := &l.recovery
	if r.repeats {
		r.repeats = false
		return true
	}
	_, fromBroker := l.w.source.(Stream)
	redelivered := fromBroker && r.mayBeRedelivered(batch.Events)
	return r.batches.Take(l.Pool, 1, notedBatches) || redelivered || r.bulkKills
}

// mayBeRedelivered records messages of a broker, which may deliver the interrupted ones long after others. Such a message
// is the first of its partition, or has been overtaken there.
func (r *recovery) mayBeRedelivered(messages []eventstore.RecordedEvent) (found bool) {
	if r.newest == nil {
		r.newest = map[int]eventstore.Position{}
	}
	for i := range messages {
		m := &messages[i]
		newest, seen := r.newest[m.Partition]
		follows := m.Position.After(newest)
		if follows {
			r.newest[m.Partition] = m.Position
		}
		found = found || !seen || !follows
	}
	return found
}

func (l *batchLoop) notes() crash.Notes {
	return crash.Notes{Pool: l.Pool, Ref: l.Ref(), Lease: l.Config.Lease, Log: l.w.Logger()}
}

// noteBulk stores one note for a [Bulk] if the process is watched. It reports false if the segment's last two have not
// returned.
func (l *batchLoop) noteBulk() (end func(), ok bool) {
	if !crash.Watched(l.Pool) {
		return func() {}, true
	}
	end, ok = l.notes().BeginOptional(l.Held, crash.IDOf(fmt.Append(nil, "bulk ", l.w.spec.Segment)))
	if !ok {
		l.recovery.bulkKills = true
		l.recovery.exempt = false
	}
	return end, ok
}

// note calls [crash.Notes.Begin] if the events need a note. It turns that method's verdicts into failures of the events.
func (l *batchLoop) note(events []eventstore.RecordedEvent) (end func(), err error) {
	parks := len(events) == 1 && l.usesSavepoints() && l.culprits[events[0].Position] != nil // without another run
	if l.recovery.exempt || !crash.Watched(l.Pool) || len(events) == 0 || parks {
		return func() {}, nil
	}
	switch end, err = l.notes().Begin(l.Held, crashIDs(events)...); {
	case errors.Is(err, crash.ErrSplit):
		l.singles = len(events)
		return nil, &failedError{index: -1, err: err}
	case errors.Is(err, crash.ErrKilled) && l.onFailure == StopConsumer:
		return nil, Stop(blameHandler(l.w.handlerError(events[0], 1, err)))
	case errors.Is(err, crash.ErrKilled):
		return nil, &failedError{kind: eventstore.Permanent, err: err}
	}
	return end, err
}

// noteRest stores one note for a call with several suspects, and reports false if the last two such calls have not
// returned. If the call applies them, end clears their own notes too.
func (l *batchLoop) noteRest(events []eventstore.RecordedEvent) (end func(applied bool), ok bool) {
	endCall, ok := l.notes().BeginOptional(l.Held, crash.IDOf(fmt.Append(nil, "rest ", events[0].ID)))
	return func(applied bool) {
		endCall()
		if applied {
			l.notes().Clear(l.Held, crashIDs(events)...)
		}
	}, ok
}

func crashIDs(events []eventstore.RecordedEvent) []crash.ID {
	ids := make([]crash.ID, len(events))
	for i := range events {
		ids[i] = crash.IDOf(events[i].ID[:])
	}
	return ids
}

// transact is [term.transact] under a note. Batches, retries and drains all use it.
func (l *batchLoop) transact(ctx context.Context, events []eventstore.RecordedEvent, to Progress, c *parking.Changes) error {
	end, err := l.note(events)
	if err != nil {
		return err
	}
	defer end()
	return l.term.transact(ctx, events, to, c)
}
