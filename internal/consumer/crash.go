package consumer

import (
	"context"
	"errors"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/worker/crash"
	"github.com/daybook-go/daybook/internal/worker/parking"
)

// note calls [crash.Notes.Begin] if the process is watched. It turns that method's verdicts into failures of the events.
func (l *batchLoop) note(events []eventstore.RecordedEvent) (end func(), err error) {
	parks := len(events) == 1 && l.usesSavepoints() && l.culprits[events[0].Position] != nil // without another run
	if !crash.Watched(l.Pool) || len(events) == 0 || parks {
		return func() {}, nil
	}
	ids := make([]crash.ID, len(events))
	for i := range events {
		ids[i] = crash.IDOf(events[i].ID[:])
	}
	notes := crash.Notes{Pool: l.Pool, Ref: l.Ref(), Lease: l.Config.Lease, Log: l.w.Logger()}
	switch end, err = notes.Begin(l.Held, ids...); {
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

// transact is [term.transact] under a note. Batches, retries and drains all use it.
func (l *batchLoop) transact(ctx context.Context, events []eventstore.RecordedEvent, to Progress, c *parking.Changes) error {
	end, err := l.note(events)
	if err != nil {
		return err
	}
	defer end()
	return l.term.transact(ctx, events, to, c)
}
