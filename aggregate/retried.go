package aggregate

import (
	"context"
	"errors"
	"reflect"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/roundtrip"
	"github.com/daybook-go/daybook/internal/ctxvalue/keydetail"
	"github.com/daybook-go/daybook/internal/ctxvalue/tenancy"
)

// errOtherStream ends a repeated decision that uses a stream which the earlier command did not use.
var errOtherStream = errors.New("the earlier command did not use this stream")

// executeInAttempt executes a command without a key for a function that Daybook retries. The command gets a key from
// the attempt, under which only events are stored. After a refusal, the next attempt therefore decides again.
func (c *command) executeInAttempt(ctx context.Context, attempt *keydetail.Attempt) (receipt Receipt, err error) {
	unused := *c
	series := c.tenant + "\x00" + c.operation
	var ahead *decision
	if len(c.streams) == 0 { // transactions that begin with different streams are not compared, and take no turns
		ahead = c.decideAhead(ctx)
		series += "\x00" + ahead.work.firstUsed
	}
	attempt.Write(ctx, series, c.name, func(key string) keydetail.Verdict {
		*c = unused
		if ahead != nil {
			c.ahead = ahead
			ahead = nil
		}
		option := WithIdempotencyKey(key, InScope(keydetail.AttemptScope), ForRequest(nil))
		option.derived = true
		receipt, err = c.executeWithKey(ctx, &option)
		switch {
		case err != nil, !receipt.Repeated && !c.sent:
			return keydetail.Unused
		case !receipt.Repeated:
			return keydetail.Stored
		}
		same, compareErr := c.repeats(ctx, &receipt, attempt.Began)
		switch {
		case compareErr != nil:
			receipt = Receipt{}
			err = compareErr
			return keydetail.Unused
		case same:
			return keydetail.Repeated
		}
		return keydetail.Different
	})
	return receipt, err
}

// decision is a run of a command's function before the command has its key.
type decision struct {
	work     *Work
	err      error
	returned bool // the function did not panic
}

// decideAhead runs the function for the command's first attempt. After a panic, that attempt runs it again, because
// only the key shows whether the panic matters.
func (c *command) decideAhead(ctx context.Context) (d *decision) {
	d = &decision{}
	defer func() {
		d.work = c.work
		if !d.returned {
			_ = recover()
		}
	}()
	d.err = c.decide(ctx)
	d.returned = true
	return d
}

// repeats reports whether the command is the one that returned earlier. A function cannot be compared, so repeats runs
// it on the states that the earlier command saw, and compares the events. It also sets the result, which is not stored.
func (c *command) repeats(ctx context.Context, earlier *Receipt, began time.Time) (bool, error) {
	w := &Work{
		ctx: ctx, store: c.store, abilities: c.abilities, tenant: c.tenant, operation: c.operation, members: map[eventstore.StreamID]*member{},
		resumePoints: map[eventstore.StreamID]resumePoint{}, pinned: map[eventstore.StreamID]eventstore.Version{},
	}
	written := 0
	for stream, events := range earlier.events {
		w.pinned[stream] = earlier.Versions[tenancy.Short(c.tenant, stream)] - eventstore.Version(events)
		written += events
	}
	refusal := c.run(w)
	w.ended.Store(true)
	if w.failed != nil && !errors.Is(w.failed, errOtherStream) && !errors.Is(w.failed, eventstore.ErrStreamDeleted) {
		return false, w.failed
	}
	if _, _, decided := w.writes(); w.failed != nil || refusal != nil || decided != written {
		return false, nil
	}
	for stream, m := range w.members {
		if write, _ := m.write(); len(write.Events) != earlier.events[stream] {
			return false, nil
		}
		if same, err := m.pendingAreStored(began); !same {
			return false, err
		}
	}
	earlier.Result = w.result
	return true, nil
}

// pendingAreStored reports whether the stream has the pending events, directly after the member's base version.
func (m *member) pendingAreStored(began time.Time) (bool, error) {
	if len(m.pending) == 0 {
		return true, nil
	}
	catalog := m.repository.typ.catalog
	compared := 0
	for recorded, err := range m.work.store.ReadStream(m.work.ctx, m.id, eventstore.Range{From: m.base.version + 1, To: m.version()}) {
		if err != nil {
			return false, wrapStoreError(m.work.operation, err)
		}
		stored, storedErr := catalog.Decode(recorded)
		recorded.EventData = m.pending[compared]
		pending, pendingErr := catalog.Decode(recorded)
		if err := errors.Join(storedErr, pendingErr); err != nil {
			return false, wrapStoreError(m.work.operation, err)
		}
		if !equalButForClock(stored, pending, began) {
			return false, nil
		}
		compared++
	}
	return compared == len(m.pending), nil
}

// equalButForClock reports whether two decoded values are equal, apart from times that the second took from the clock
// after began.
func equalButForClock(stored, pending any, began time.Time) bool {
	times, earlier := roundtrip.Times(pending), roundtrip.Times(stored)
	for path, t := range times {
		if !t.Before(began.Truncate(time.Second)) && !t.After(time.Now()) {
			times[path] = earlier[path]
		}
	}
	return reflect.DeepEqual(withNilSlices(stored), withNilSlices(roundtrip.WithTimes(pending, times)))
}

// withNilSlices returns a copy of value in which empty slices are nil.
func withNilSlices(value any) any {
	roundtrip.Edit(reflect.ValueOf(&value).Elem(), func(v reflect.Value, _ roundtrip.Path) bool {
		if v.Kind() == reflect.Slice && v.Len() == 0 {
			v.SetZero()
		}
		return !roundtrip.HasScalarElements(v.Type())
	})
	return value
}
