package runtime

import (
	"context"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/internal/worker/timers"
)

// readOverdue sets [flow.Instance.Overdue] for the locked instances, before any of them is restored. A timer waits for the
// inputs that precede it, and so can be overtaken by later ones. Only the timer knows its due time, because the suspension
// of a tenant or the pause of an instance may have postponed it.
func (t *txn) readOverdue(ctx context.Context, tx pgx.Tx) error {
	if !slices.ContainsFunc(t.versions, func(v flow.Parts) bool { return v.Routing.DatedDeadlines }) {
		return nil
	}
	var ranges []timers.Range
	for _, inst := range t.instances {
		if inst.Ended {
			continue
		}
		inst.Header.Overdue = map[string]time.Time{}
		ranges = append(ranges, inst.allTimers())
		if err := t.readBufferedTimers(ctx, tx, inst); err != nil {
			return err
		}
	}
	due, err := t.Store.DueTimers(ctx, tx, ranges, t.Now)
	for _, timer := range due {
		id, name := t.parseTimer(timer)
		t.instances[id].Header.Overdue[name] = timer.Due
	}
	return err
}

// readBufferedTimers adds the timers that have fired, and wait behind other inputs of an instance.
func (t *txn) readBufferedTimers(ctx context.Context, tx pgx.Tx, inst *instance) error {
	if inst.Buffered == 0 || inst.PausedAt != nil {
		return nil
	}
	buffered, err := t.Store.BufferedTimers(ctx, tx, inst.ID, 0)
	for _, stored := range buffered {
		if in, _, err := stored.Decode(); err == nil && !in.Due.IsZero() { // an unreadable timer fails in its turn
			inst.Header.Overdue[in.Timer] = in.Due
		}
	}
	return err
}
