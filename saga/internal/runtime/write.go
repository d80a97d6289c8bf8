package runtime

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/consumer"
	"github.com/daybook-go/daybook/internal/flow"
	"github.com/daybook-go/daybook/internal/safetext"
	"github.com/daybook-go/daybook/internal/worker/timers"
	"github.com/daybook-go/daybook/saga/internal/store"
)

// maxEnqueue limits the commands of one call to the sender.
const maxEnqueue = 5000

// write enqueues the commands and queues all other effects on b. Call it last, because enqueuing draws log positions,
// which hold back the safe head until the commit.
func (t *txn) write(ctx context.Context, tx pgx.Tx, b *pgx.Batch) error {
	slices.SortFunc(t.changed, func(x, y *instance) int { return cmp.Or(cmp.Compare(x.Key, y.Key), cmp.Compare(x.Run, y.Run)) })
	for _, inst := range t.changed {
		if err := t.sealDelayed(ctx, tx, inst.ID, inst.state); err != nil {
			return err
		}
		if err := t.save(inst); err != nil {
			return inputError(inst.lastInput, fmt.Errorf("saga: encode %s: %w", inst.Header.Ref, err))
		}
	}
	if err := t.seal(ctx, tx, t.sends, t.changes.Envelopes(t.name)...); err != nil {
		return err
	}
	for n := range t.sends {
		c := &t.sends[n]
		if c.Again { // only an operator's retry sends a command again
			if err := t.Store.Reload(ctx, tx, &c.Command); errors.Is(err, pgx.ErrNoRows) {
				inst := t.instances[c.From]
				return inputError(inst.lastInput, fmt.Errorf("saga: send again: command %s of %s is not stored", c.ID, inst.Header.Ref))
			} else if err != nil {
				return err
			}
		}
		t.changes.Send(*c)
	}
	t.Store.Write(b, &t.changes)
	t.writeTimers(b)
	return t.enqueue(ctx, tx)
}

// save records an instance's newly buffered inputs, or else its new state. Only a new instance can have both.
func (t *txn) save(inst *instance) error {
	if len(inst.buffer) > 0 {
		if inst.machine == nil && inst.Header.Stuck.Reason == "" {
			t.noteStuck(inst, flow.Stuck{Reason: flow.HandlerMissing})
		}
		t.changes.Buffer(inst.ID, inst.buffer, inst.machine == nil)
		if !inst.New {
			return nil
		}
	}
	t.noteStuck(inst, inst.state.Stuck)
	if !inst.Ended && inst.ended() {
		t.counts[Ended]++
	}
	t.changes.AddHistory(&inst.Row, inst.history...)
	return t.safely(func() error { return t.changes.Save(inst.Row, inst.machine, inst.state) })
}

// writeTimers queues the changes to timers. Cancellations come first, so that a timer that was cancelled and then set
// again exists afterwards.
func (t *txn) writeTimers(b *pgx.Batch) {
	var cancel []timers.Range
	var set []timers.Setting
	queue := store.TimerQueue(t.name)
	for _, inst := range t.changed {
		if inst.cancelAll && !inst.New {
			cancel = append(cancel, inst.allTimers())
		}
		for name, timer := range inst.timers {
			name = store.TimerName(inst.Header.Ref, name)
			if timer == nil {
				cancel = append(cancel, timers.Named(name))
				continue
			}
			t.timerSoon = t.timerSoon || t.timers.NeedsWake(cmp.Or(timer.From, t.Now).Add(timer.After).Sub(t.Now))
			trace, _ := eventstore.EncodeHeaders(timer.trace) // strings always encode
			set = append(set, timers.Setting{
				Queue: queue, Name: name, After: timer.After, From: timer.From, Spread: timer.Spread, Does: safetext.Clean(timer.Does), Payload: trace,
			})
		}
	}
	if len(cancel) > 0 {
		timers.CancelRanges(b, t.Store.Schema, queue, cancel)
	}
	if len(set) > 0 {
		timers.Set(b, t.Store.Schema, t.Store.Now(), set)
	}
	t.counts[TimersSet] += int64(len(set))
}

func (inst *instance) allTimers() timers.Range {
	return timers.Prefix(store.TimerPrefix(inst.Header.Ref))
}

func (t *txn) enqueue(ctx context.Context, tx pgx.Tx) error {
	for part := range slices.Chunk(t.sends, maxEnqueue) {
		metas, commands := make([]eventstore.Metadata, len(part)), make([]flow.Command, len(part))
		for n, s := range part {
			metas[n], commands[n] = s.Metadata, s.Command
		}
		if err := t.sender.Enqueue(ctx, tx, t.name, metas, commands); err != nil {
			if ctx.Err() == nil && !consumer.FromConn(ctx, tx.Conn(), err) {
				err = reactionError{err}
			}
			return fmt.Errorf("saga: send commands of %q: %w", t.name, err)
		}
	}
	t.counts[Sent] += int64(len(t.sends))
	return nil
}
