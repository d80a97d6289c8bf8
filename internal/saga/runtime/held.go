package runtime

import (
	"fmt"
	"slices"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/internal/saga/store"
)

// An event that asks for work which the saga cannot begin is held for an operator. It gets a stuck row of its own, because
// a dead letter would block its stream, and with it the answers of the instance that is running.

// heldStartKey returns the key of the row that holds a start event.
func heldStartKey(part flow.EventPart) string { return heldKey(part, part.Event.ID) }

// heldCancelKey returns the key of the row that holds a request to cancel a run.
func heldCancelKey(part flow.EventPart, run store.ID) string {
	return heldKey(part, uuid.NewSHA1(part.Event.ID, fmt.Appendf(nil, "%d %s", run.Run, run.Key)))
}

func heldKey(part flow.EventPart, id uuid.UUID) string {
	return tenancy.Prefix(tenancy.Of(&part.Event.EventData), store.HeldKeyPrefix+id.String())
}

func heldStart(part flow.EventPart, cause flow.HoldCause, key string) store.HeldEvent {
	return store.HeldEvent{Key: heldStartKey(part), Event: part.StoredEvent(), Kind: store.InputStart, Text: cause.Explain(part.Event.Type, key)}
}

// holdIgnored holds an event that an instance has ignored, if it is a start event of the instance's key, or a request to
// cancel that only other versions know. The newest version decides what a second start means.
func (t *txn) holdIgnored(inst *instance, in input) error {
	_, mayStart := t.routing.KeySources[in.Event.Type]
	if inst.machine == t.newest && !mayStart {
		return nil
	}
	parts, err := t.safeRoute(in.StoredEvent())
	for _, part := range parts {
		if own := part.routeFor(inst.machine); own != nil && own.Split && in.Payload != nil && own.Event.ID != in.Event.ID { // the instance has ignored another part
			continue
		}
		for n := range part.routes {
			rt := &part.routes[n]
			if rt.starts && rt.startKey == inst.Key && !t.routing.KeepsFirst[rt.Event.Type] {
				h := heldStart(rt.EventPart, flow.KeyTakenCause(t.newest), inst.Key)
				if inst.state.HasEnded() && (in.ByKey || in.Origin != flow.Origin{}) {
					h.IgnoredBy = inst.ID
				}
				t.held = append(t.held, h)
			}
			t.holdUnreadCancel(&part, rt, inst)
		}
	}
	return err
}

// holdUnreadCancel holds the route's event if it asks to cancel an instance whose own version does not receive it.
func (t *txn) holdUnreadCancel(routed *routedEvent, rt *route, inst *instance) {
	own := routed.routeFor(inst.machine)
	state := inst.Header.State
	if inst.state != nil {
		state = inst.state.State
	}
	if !rt.cancels(inst.Key) || own != nil && slices.Contains(own.keys, inst.Key) || state == flow.Compensating || state == flow.Compensated {
		return
	}
	t.held = append(t.held, store.HeldEvent{
		Key: heldCancelKey(rt.EventPart, inst.ID), Event: rt.StoredEvent(), Kind: store.InputCancel, Text: flow.CancelUnread.Explain(rt.Event.Type, inst.Key),
	})
}

// cancels reports whether the route's event asks to cancel the instance of a key.
func (rt *route) cancels(key string) bool {
	c, ok := rt.machine.(flow.Canceller)
	return ok && c.Cancels(rt.Event.Type) && slices.Contains(rt.keys, key)
}

// saveHeld stores the held events. Call it after the new runs are queued.
func (t *txn) saveHeld(b *pgx.Batch) error {
	for _, h := range t.held {
		id := store.ID{Key: h.Key, Run: t.Runs + 1}
		if err := t.Store.Hold(b, h, id.Run, func() { t.stuck = append(t.stuck, stuckChange{ID: id, reason: flow.DeadLetter}) }); err != nil {
			return err
		}
	}
	return nil
}
