package consumer

import (
	"cmp"
	"fmt"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/worker/parking"
)

// failure returns the record of a failed attempt at e; see [parking.Retrier.Schedule].
func (t *term) failure(e eventstore.RecordedEvent, kind eventstore.FailureKind, err error, round int) parking.Failure {
	handler := fmt.Sprintf("%s v%d %s", t.w.spec.Name, t.w.spec.Version, e.Type)
	return t.Retrier.Schedule(parking.Failure{Message: e, Kind: kind, Err: err, Handler: handler}, round)
}

// skip reports whether e must wait because its tenant is behind or its key is blocked, in this consumer or in
// Rebuild.Ceiling. It records a skipped event in c. blockedFrom is the result of hold.
func (l *batchLoop) skip(c *parking.Changes, blockedFrom map[string]eventstore.Position, e eventstore.RecordedEvent) bool {
	switch key := (parking.Key{PartitionKey: e.PartitionKey}); {
	case l.waitsInBacklog(c, &e):
		delete(l.culprits, e.Position)
	case l.isBlocked(c, &e) && !e.Position.Before(blockedFrom[e.PartitionKey]):
		delete(l.culprits, e.Position) // it runs again when its key drains
		c.Skip(key, e.Position)
		if l.holdsQueued {
			c.Hold(parking.Held{Key: key, Message: e, Present: true})
		}
	case l.deferred(e):
		c.Park(l.failure(e, eventstore.Permanent, parking.ErrDeferred, 1))
	default:
		return false
	}
	return true
}

// isBlocked reports whether e must join the queue of its key.
func (l *batchLoop) isBlocked(c *parking.Changes, e *eventstore.RecordedEvent) bool {
	return !l.inQueue && c.IsBlocked(parking.Key{PartitionKey: e.PartitionKey})
}

// hold records a batch's held messages in c. It returns the first held position of each key that they block.
func (t *term) hold(c *parking.Changes, held []HeldMessage) (blockedFrom map[string]eventstore.Position) {
	for _, h := range held {
		key, at := parking.Key{PartitionKey: h.Event.PartitionKey}, h.Event.Position
		switch h.Kind {
		case Discarded:
			c.DropPlaceholder(key, at)
			continue
		case Refused:
			c.Park(t.refusal(h))
			continue
		case Queued, Awaited:
			if _, blocked := t.Blocked.Get(key); !blocked {
				if blockedFrom == nil {
					blockedFrom = map[string]eventstore.Position{}
				}
				if first, ok := blockedFrom[key.PartitionKey]; !ok || at.Before(first) {
					blockedFrom[key.PartitionKey] = at
				}
			}
			c.BlockUntilHeld(key, h.Event.Partition, at, t.Retrier.Now())
			c.Skip(key, at)
		}
		c.Hold(parking.Held{Key: key, Message: h.Event, Previous: h.Previous, Present: h.Kind != Awaited, Fill: h.Kind == Redelivered})
	}
	return blockedFrom
}

func (t *term) refusal(h HeldMessage) parking.Failure {
	f := t.failure(h.Event, eventstore.Permanent, h.Err, 1)
	f.Topic = h.Topic
	return f
}

// checkRoom stops the consumer if a batch's refused messages would exceed Config.MaxParked. It first commits the dead
// letters that fit. A restart delivers their messages again, which creates no duplicates.
func (t *term) checkRoom(held []HeldMessage) error {
	c := t.Blocked.Change()
	for _, h := range held {
		if h.Kind != Refused {
			continue
		}
		f := t.refusal(h)
		if !c.IsBlocked(parking.Key{Topic: f.Topic, PartitionKey: h.Event.PartitionKey}) && t.atMaxParked(c) {
			return cmp.Or(t.CommitChanges(c), t.maxParkedError(f, "discard the unreadable messages, or fix their sender"))
		}
		c.Park(f)
	}
	return nil
}

func (t *term) atMaxParked(c *parking.Changes) bool {
	_, all := c.Keys("")
	return all >= t.Config.MaxParked
}

// makeRoom decides whether the failure f may block its key. If its tenant has no room for that, the event waits in a
// backlog instead: a new one, which is reported as aside, or the one that it came from, which is reported as errNoRoom.
// Any other error stops the consumer. A new backlog begins with first.
func (l *batchLoop) makeRoom(c *parking.Changes, f parking.Failure, first *eventstore.RecordedEvent) (aside bool, err error) {
	if !l.mayBlock(c, tenancy.Of(&f.Message.EventData)) {
		if l.backlogs.draining {
			delete(l.culprits, f.Message.Position) // it runs again, because its failure may have been transient
			return false, errNoRoom
		}
		if l.setsAside && l.setAside(c, first, l.First, l.Last) {
			delete(l.culprits, f.Message.Position)
			return true, nil
		}
	}
	if l.atMaxParked(c) {
		return false, l.maxParkedError(f, "check the handler for a bug")
	}
	return false, nil
}

// maxParkedError stops the consumer at a failure that would exceed Config.MaxParked.
func (t *term) maxParkedError(f parking.Failure, remedy string) error {
	return Stop(fmt.Errorf("consumer: %s has %d blocked partition keys, the limit of Config.MaxParked; %s: %w",
		t.Ref(), t.Config.MaxParked, remedy, blameHandler(t.w.handlerError(f.Message, 1, f.Err))))
}
