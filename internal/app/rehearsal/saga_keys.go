package rehearsal

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/evolution/shapecheck"
	"github.com/daybook-go/daybook/internal/privacy/personal"
	"github.com/daybook-go/daybook/internal/projection/viewcheck"
	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/internal/store/eventlog"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

const (
	// sampledDeliveries limits the events with which the key function of one type is compared.
	sampledDeliveries = 200
	// maxMovedStarts limits the start events that are searched by their ID.
	maxMovedStarts = 100_000
)

// verdict is the result of running a key function on an event that has reached an instance.
type verdict int

const (
	notCompared verdict = iota
	sameKey
	otherKey
	noKey     // the function ignores the event, or fails
	otherItem // the key is the same, but the event no longer names the item or child that it has answered
)

// delivery is an event that has reached the instance with a key.
type delivery struct {
	key      string
	event    uuid.UUID
	position int64
	steps    []string // those that the history names for the event
}

// keyFunc returns the keys of an event. declared is false if the definition has no function for its type.
type keyFunc func(flow.EventPart) (keys []string, declared bool, _ error)

func (s *sagaResult) startKeys(part flow.EventPart) ([]string, bool, error) {
	key, starts, err := s.machine.Starts(part.Event, part.Payload)
	if !starts {
		return nil, slices.Contains(s.definition.StartTypes, part.Event.Type), err
	}
	return []string{key}, true, err
}

// eventKeys includes the start key, because a further start event also reaches a running instance.
func (s *sagaResult) eventKeys(part flow.EventPart) ([]string, bool, error) {
	starts, _, err := s.startKeys(part)
	if err != nil {
		return nil, true, err
	}
	keys, err := s.machine.Keys(part.Event, part.Payload)
	return append(keys, starts...), true, err
}

// keepsItem reports whether an event still names one of the steps that the history has for it. So does an event that
// names no item, or has answered none.
func keepsItem(m flow.Machine, part flow.EventPart, steps []string) bool {
	router, isProcess := m.(flow.ItemRouter)
	hadItem := slices.ContainsFunc(steps, func(name string) bool {
		_, item := flow.SplitItem(name)
		return item != ""
	})
	if !isProcess || !hadItem {
		return true
	}
	name, hasItem, err := router.NamedItem(part)
	return !hasItem || err == nil && name != "" && slices.Contains(steps, name)
}

// compareKey reports whether e still leads to the instance, and to the item or child, that it has reached.
func compareKey(m flow.Machine, keysOf keyFunc, e *eventstore.RecordedEvent, d delivery) (v verdict, err error) {
	defer func() {
		if recover() != nil {
			v = noKey
		}
		if v != sameKey && personal.HasErased(e.Data) { // the key may derive from a value that was erased since
			v = notCompared
		}
	}()
	parts, err := flow.Expand(m, e)
	if viewcheck.IsMissingKey(err) {
		return notCompared, err
	} else if err != nil {
		return notCompared, nil // the saga never reads this event again
	}
	for _, part := range parts {
		switch keys, declared, err := keysOf(part); {
		case err == nil && slices.Contains(keys, tenancy.Trim(tenancy.Of(&e.EventData), d.key)):
			if keepsItem(m, part, d.steps) {
				return sameKey, nil
			}
			v = otherItem
		case len(keys) > 0 && v != otherItem:
			v = otherKey
		case declared && v == notCompared:
			v = noKey
		}
	}
	return v, nil
}

// compareKeys returns a verdict for each delivery. It holds one page of events at a time.
func (r *run) compareKeys(ctx context.Context, m flow.Machine, keysOf keyFunc, deliveries []delivery) ([]verdict, error) {
	verdicts := make([]verdict, len(deliveries))
	if r.MapsEvents {
		return verdicts, nil
	}
	byPosition := map[int64][]int{}
	for n, d := range deliveries {
		byPosition[d.position] = append(byPosition[d.position], n)
	}
	for positions := slices.Sorted(maps.Keys(byPosition)); len(positions) > 0; {
		events, err := eventlog.Reader{DB: r.Pool, Schema: r.Schema}.At(ctx, positions)
		if err != nil || len(events) == 0 {
			return verdicts, err
		}
		for _, e := range events {
			for _, n := range byPosition[e.Position.Ordinal()] {
				if deliveries[n].event != e.ID {
					continue
				}
				if verdicts[n], err = compareKey(m, keysOf, &e, deliveries[n]); err != nil {
					return nil, err
				}
			}
		}
		last := events[len(events)-1].Position.Ordinal()
		positions = positions[slices.Index(positions, last)+1:]
	}
	return verdicts, nil
}

// compareType runs the key functions of an event type on the events that instances have received, including those that
// have ended. It returns notCompared, sameKey, otherKey or otherItem.
func (r *run) compareType(ctx context.Context, s *sagaResult, eventType string) (result verdict, _ error) {
	var events, starts []delivery
	var event, start delivery
	types := s.definition.StoredTypes([]string{eventType})
	err := pgx.BeginTxFunc(ctx, r.Pool, r.snapshot(), func(tx pgx.Tx) error {
		rows, _ := tx.Query(ctx, pgsql.Expand(shapecheck.DeliveriesSQL, r.Schema), s.machine.Name(), s.machine.Version(), r.Tenant, types, sampledDeliveries)
		_, err := pgx.ForEachRow(rows, []any{&event.key, &event.event, &event.position, &start.event, &start.position, &event.steps}, func() error {
			start.key = event.key
			events = append(events, event)
			starts = append(starts, start)
			return nil
		})
		return err
	})
	if err != nil {
		return notCompared, err
	}
	ofStarts, err := r.compareKeys(ctx, s.machine, s.startKeys, starts)
	if err != nil {
		return notCompared, err
	}
	ofEvents, err := r.compareKeys(ctx, s.machine, s.eventKeys, events)
	for n, v := range ofEvents {
		switch {
		case v == sameKey:
			result = sameKey
		case v == otherItem:
			return otherItem, nil
		case v != notCompared && ofStarts[n] != otherKey: // otherwise all keys were changed together, perhaps long ago
			return otherKey, nil
		}
	}
	return result, err
}

// whyUnreachable returns "" unless there is evidence that the events which the instance awaits by key would miss it. start
// is the verdict for its start event.
func (r *run) whyUnreachable(ctx context.Context, s *sagaResult, i *flow.Instance, start verdict) (cause string, err error) {
	awaitsKey := false
	for _, route := range s.machine.Routes() {
		if !route.ByKey || !route.IsOpen(i) {
			continue
		}
		awaitsKey = true
		v, known := s.types[route.Type]
		if !known {
			if v, err = r.compareType(ctx, s, route.Type); err != nil {
				return "", err
			}
			s.types[route.Type] = v
		}
		switch {
		case start == otherKey, start == noKey && v == otherKey:
			return fmt.Sprintf("their start events no longer have these keys, so %q may not reach them", route.Type), nil
		case v == otherKey:
			return fmt.Sprintf("the key of %q has changed: a stored event no longer leads to the instance that received it", route.Type), nil
		case v == otherItem:
			return fmt.Sprintf("the item of %q has changed: a stored event no longer leads to the item or child that received it", route.Type), nil
		}
	}
	switch {
	case start == otherKey:
		s.rekeyed++
	case start == notCompared && awaitsKey:
		s.unknownStarts++
	}
	return "", nil
}

// eventID identifies an event. Two tenants can choose the same ID.
type eventID struct {
	tenant string
	id     uuid.UUID
}

// locateMovedStarts finds the start events of the instances that came from another store, and have thereby lost their
// positions. If there are any, it reads the log once.
func (r *run) locateMovedStarts(ctx context.Context, tx pgx.Tx) (map[eventID]int64, error) {
	rows, _ := tx.Query(ctx, pgsql.Expand(shapecheck.MovedStartsSQL, r.Schema), r.Tenant, maxMovedStarts)
	ids, err := pgx.CollectRows(rows, pgx.RowTo[string])
	if err != nil || len(ids) == 0 {
		return nil, err
	}
	log := eventlog.Reader{DB: tx, Schema: r.Schema, Mode: pgx.QueryExecModeExec} // the plan then hashes the array
	rows = log.Rows(ctx, "e.tenant, e.id, e.position", eventlog.Query{
		Through: eventlog.Unbounded, Where: "e.id = ANY ($1::uuid[])", Args: []any{ids}, Limit: maxMovedStarts,
	})
	positions := map[eventID]int64{}
	var e eventID
	var position int64
	_, err = pgx.ForEachRow(rows, []any{&e.tenant, &e.id, &position}, func() error {
		positions[e] = position
		return nil
	})
	return positions, err
}
