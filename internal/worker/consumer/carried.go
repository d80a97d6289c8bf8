package consumer

import (
	"cmp"
	"context"
	"slices"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/worker/parking"
)

// carriedEvents are the moved events of a transaction that the consumer had yet to apply in their source store.
type carriedEvents map[parking.EventRef]parking.Carried

// readCarried finds the carried events among events. An inactive version needs none, because it has no effects.
func (t *term) readCarried(events []eventstore.RecordedEvent) (carriedEvents, error) {
	if t.w.spec.Rebuild.Inactive || !slices.ContainsFunc(events, parking.MayBeCarried) {
		return nil, nil
	}
	carried, err := t.Blocked.Owner().ReadCarried(t.work, t.Pool.Work, events)
	if err != nil {
		return nil, cmp.Or(context.Cause(t.work), err)
	}
	return carried, nil
}

// admit returns events as the Applier must see them: a carried event has yet to have its effects. It fails at the first
// event that must wait for its tenant. It does not change its argument, which readers may share.
func (c carriedEvents) admit(events []eventstore.RecordedEvent) ([]eventstore.RecordedEvent, error) {
	if len(c) == 0 {
		return events, nil
	}
	events = slices.Clone(events)
	for i := range events {
		switch carried := c[parking.RefOf(&events[i])]; {
		case carried.Held:
			return nil, &failedError{index: i, kind: eventstore.Permanent, err: parking.ErrCarried}
		case carried.HasEffects:
			events[i].Flags &^= eventstore.FlagMoved
		}
	}
	return events, nil
}

// blameHeld records that the held events among events will fail, so that their commit does not run again for each.
func (l *batchLoop) blameHeld(c carriedEvents, events []eventstore.RecordedEvent) {
	for i := range events {
		if e := &events[i]; c[parking.RefOf(e)].Held && !l.deferred(*e) {
			l.culprits[e.Position] = &failedError{kind: eventstore.Permanent, err: parking.ErrCarried}
		}
	}
}
