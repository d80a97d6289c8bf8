package runtime

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/internal/saga/store"
	"github.com/daybook-go/daybook/internal/store/pagesize"
	"github.com/daybook-go/daybook/internal/worker/consumer"
	"github.com/daybook-go/daybook/internal/worker/registry"
	"github.com/daybook-go/daybook/internal/worker/timers"
)

// A timer that awaits events (see [flow.EventAwaiter]) is held while an earlier event of its instance is a dead letter, or
// is queued behind one. The poller makes it due again once that event's partition key is no longer blocked.
// Every timer of a tenant is held in the same way while an earlier event waits in that tenant's backlog.

// heldUpEvent is an event that a dead letter keeps from its instance.
type heldUpEvent struct {
	partitionKey string
	recordedAt   time.Time // zero if unknown
}

// heldUpEvents has the earliest such event of each instance key.
type heldUpEvents map[string]heldUpEvent

func (h heldUpEvents) add(e heldUpEvent, keys ...string) {
	for _, key := range keys {
		if first, ok := h[key]; !ok || e.recordedAt.Before(first.recordedAt) {
			h[key] = e
		}
	}
}

// obstacles is what can hold timers that have passed the gate.
type obstacles struct {
	backlogs []store.TenantBacklog
	events   heldUpEvents
}

// findObstacles reads the backlogs before the blocked keys, because an event can pass from the former to the latter.
func (sg *Saga) findObstacles(ctx context.Context, due []timers.Timer) (found obstacles, err error) {
	var tenants []string
	if sg.HasTenants.Load() {
		for _, timer := range due {
			tenants = append(tenants, timer.Tenant)
		}
		tenants = distinct(tenants)
		found.backlogs, err = sg.Store.TenantBacklogs(ctx, sg.pool.Load().Background, tenants)
		if err != nil {
			return found, err
		}
	}
	found.events, err = sg.findHeldUp(ctx, due, tenants)
	return found, err
}

func awaitsEvents(m flow.Machine, timer string) bool {
	awaiter, ok := m.(flow.EventAwaiter)
	return ok && awaiter.AwaitsEvents(timer)
}

// findHeldUp returns the events that dead letters hold up, if any of the timers may await events. The timers have passed
// the gate, so every earlier event has either taken effect or belongs to a blocked key or a backlog.
func (sg *Saga) findHeldUp(ctx context.Context, due []timers.Timer, tenants []string) (heldUpEvents, error) {
	mayAwait := func(timer timers.Timer) bool {
		_, name := sg.parseTimer(timer)
		return slices.ContainsFunc(sg.versions, func(v flow.Parts) bool { return awaitsEvents(v.Machine, name) })
	}
	if !slices.ContainsFunc(due, mayAwait) {
		return nil, nil
	}
	db := sg.pool.Load().Background
	blocked, err := sg.Store.BlockedKeys(ctx, db, tenants)
	if err != nil || len(blocked) == 0 {
		return nil, err
	}
	checkpoints, err := registry.Progress(ctx, db, sg.Store.Events())
	if err != nil {
		return nil, fmt.Errorf("saga: read the checkpoint of %q: %w", sg.name, err)
	}
	found := heldUpEvents{}
	for _, key := range blocked {
		complete, err := sg.routeBlocked(ctx, key, checkpoints, found)
		if err != nil {
			return nil, fmt.Errorf("saga: read the blocked events of %q: %w", sg.name, err)
		}
		if !complete {
			_, streamKey, _ := strings.Cut(key.Name, "-")
			found.add(heldUpEvent{partitionKey: key.Name}, key.Name, streamKey)
		}
	}
	return found, nil
}

// routeBlocked adds the events of a blocked key to found, and reports whether it could read them all. It leaves
// out a key whose event has made the definition hang or kill its process, because that could happen again.
func (sg *Saga) routeBlocked(ctx context.Context, key store.BlockedKey, checkpoints []int64, found heldUpEvents) (bool, error) {
	source, ok := sg.gate.sources[0].(consumer.KeyReader)
	if !ok || consumer.HungOrKilled(key.Handler, key.Fingerprint) || key.Partition >= len(checkpoints) {
		return false, nil
	}
	filter := sg.filter()
	filter.PageBytes = pagesize.Bytes
	after := eventstore.PositionAt(key.First - 1)
	end := eventstore.PositionAt(checkpoints[key.Partition])
	for n := 0; n < gatePages && after.Before(end); n++ {
		page, err := source.ReadSequence(ctx, key.Partition, key.Name, after, end, filter, gatePageSize)
		if err != nil {
			return false, err
		}
		for _, e := range page.Events {
			e.Flags &^= eventstore.FlagMoved // the key may have moved with its events, which then have yet to take effect
			found.add(heldUpEvent{key.Name, e.RecordedAt}, sg.likelyKeys(&e)...)
		}
		after = page.Through
	}
	return !after.Before(end), nil
}

// likelyKeys returns the keys that an event is routed to. If the definition fails on it, they are guessed from its stream.
func (sg *Saga) likelyKeys(e *eventstore.RecordedEvent) []string {
	parts, err := sg.safeRoute(e)
	if err != nil {
		return []string{e.Stream.ID, strings.TrimPrefix(e.PartitionKey, "-")}
	}
	return keysOf(parts)
}

// holdTimers holds the locked timers that must wait for an event, and returns the others.
func (t *txn) holdTimers(b *pgx.Batch, due []timers.Timer, found obstacles) (free []timers.Timer) {
	for _, timer := range due {
		id, name := t.parseTimer(timer)
		inst := t.instances[id]
		// A custom clock cannot be compared with that of events.
		earlier := func(recordedAt time.Time) bool { return t.cfg.Clock != nil || !recordedAt.After(timer.Due) }
		backlog := slices.IndexFunc(found.backlogs, func(b store.TenantBacklog) bool { return b.Tenant == timer.Tenant && earlier(b.Oldest) })
		switch e, heldUp := found.events[id.Key]; {
		case backlog >= 0:
			timers.Hold(b, t.Store.Schema, timer, found.backlogs[backlog].Key)
		case heldUp && earlier(e.recordedAt) && inst != nil && awaitsEvents(inst.machine, name):
			timers.Hold(b, t.Store.Schema, timer, e.partitionKey)
		default:
			free = append(free, timer)
		}
	}
	return free
}
