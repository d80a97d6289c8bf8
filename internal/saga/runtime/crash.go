package runtime

import (
	"context"
	"errors"
	"fmt"

	"github.com/daybook-go/daybook/internal/saga/store"
	"github.com/daybook-go/daybook/internal/worker/crash"
	"github.com/daybook-go/daybook/internal/worker/timers"
)

func (sg *Saga) notes() crash.Notes {
	return crash.Notes{Pool: sg.pool.Load(), Ref: sg.Store.Events(), Lease: sg.cfg.Lease, Log: sg.log}
}

// noteTimers calls [crash.Notes.Begin] for the first timers after a crash.
func (sg *Saga) noteTimers(ctx context.Context, due []timers.Timer) (end func(), err error) {
	uncommitted := 2 * TimerWorkers * sg.cfg.BatchSize // the timers of a failed batch run again one by one
	if !sg.timerNotes.Take(sg.pool.Load(), len(due), uncommitted) {
		return func() {}, nil
	}
	ids := make([]crash.ID, len(due))
	for n, timer := range due {
		ids[n] = crash.IDOf(fmt.Append(nil, "timer ", timer.ID))
	}
	return sg.notes().Begin(ctx, ids...)
}

// noteInputs calls [crash.Notes.Begin] for the buffered inputs of a locked instance. It always does, because they have no
// lease that could reveal a crash. An input that keeps killing the process fails until the process is restarted.
func (sg *Saga) noteInputs(ctx context.Context, inputs []store.Input) (end func(), err error) {
	if len(inputs) == 0 {
		return func() {}, nil
	}
	ids := make([]crash.ID, len(inputs))
	for n, in := range inputs {
		ids[n] = crash.IDOf(fmt.Append(nil, "input ", in.Number))
	}
	if _, known := sg.killers.Load(ids[0]); known {
		return nil, reactionError{crash.ErrKilled}
	}
	switch end, err = sg.notes().Begin(ctx, ids...); {
	case errors.Is(err, crash.ErrKilled):
		sg.killers.Store(ids[0], true)
		fallthrough
	case errors.Is(err, crash.ErrSplit):
		return nil, reactionError{err}
	}
	return end, err
}
