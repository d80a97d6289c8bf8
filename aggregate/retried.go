package aggregate

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/keydetail"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/base/roundtrip"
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
	try := func(key string, empty bool) keydetail.Verdict {
		*c = unused
		c.empty = empty
		if ahead != nil {
			c.ahead = ahead
			ahead = nil
		}
		option := WithIdempotencyKey(key, InScope(keydetail.AttemptScope))
		option.derived = true
		receipt, err = c.executeWithKey(ctx, &option)
		switch {
		case empty && errors.Is(err, keydetail.ErrVaried):
			return keydetail.Varied
		case err != nil, !receipt.Repeated && !c.sent:
			return keydetail.Unused
		case !receipt.Repeated:
			return keydetail.Stored
		}
		verdict, compareErr := c.compare(ctx, &receipt, attempt.Began)
		if compareErr != nil {
			receipt, err = Receipt{}, compareErr
		}
		return verdict
	}
	write := keydetail.Write{
		Series: series, Operation: c.name,
		Try:      func(key string) keydetail.Verdict { return try(key, false) },
		TryEmpty: func(key string) keydetail.Verdict { return try(key, true) },
		IsUsed:   keydetail.UsedIn(ctx, c.store, tenancy.Scope(c.tenant, keydetail.AttemptScope)),
	}
	if err := attempt.Write(ctx, write); err != nil {
		return Receipt{}, fmt.Errorf("aggregate: %w", err)
	}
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

// compare says whether the command is the one that returned earlier. A function cannot be compared, so compare runs
// it on the states that the earlier command saw, and compares the events. It also sets the result, which is not stored.
func (c *command) compare(ctx context.Context, earlier *Receipt, began time.Time) (keydetail.Verdict, error) {
	w := c.workBefore(ctx, *earlier)
	written := 0
	for _, events := range earlier.events {
		written += events
	}
	refusal := c.run(w)
	w.ended.Store(true)
	if w.failed != nil && !errors.Is(w.failed, errOtherStream) && !errors.Is(w.failed, eventstore.ErrStreamDeleted) {
		return keydetail.Unused, w.failed
	}
	if _, _, decided := w.writes(); w.failed != nil || refusal != nil || decided != written {
		return keydetail.Different, nil
	}
	all := keydetail.Repeated
	for stream, m := range w.members {
		if write, _ := m.write(); len(write.Events) != earlier.events[stream] {
			return keydetail.Different, nil
		}
		switch verdict, err := m.comparePending(began); verdict {
		case keydetail.Repeated:
		case keydetail.Varied:
			all = verdict
		default:
			return verdict, err
		}
	}
	earlier.Result = w.result
	return all, nil
}

// comparePending compares the pending events with those that the stream has directly after the member's base version.
func (m *member) comparePending(began time.Time) (keydetail.Verdict, error) {
	verdict := keydetail.Repeated
	if len(m.pending) == 0 {
		return verdict, nil
	}
	catalog := m.repository.typ.catalog
	compared := 0
	for recorded, err := range m.work.store.ReadStream(m.work.ctx, m.id, eventstore.Range{From: m.base.version + 1, To: m.version()}) {
		if err != nil {
			return keydetail.Unused, wrapStoreError(m.work.operation, err)
		}
		stored, storedErr := catalog.Decode(recorded)
		recorded.EventData = m.pending[compared]
		pending, pendingErr := catalog.Decode(recorded)
		switch err := errors.Join(storedErr, pendingErr); {
		case err != nil:
			return keydetail.Unused, wrapStoreError(m.work.operation, err)
		case reflect.TypeOf(stored) != reflect.TypeOf(pending):
			return keydetail.Different, nil
		case !equalButForClock(stored, pending, began):
			verdict = keydetail.Varied
		}
		compared++
	}
	if compared != len(m.pending) {
		return keydetail.Different, nil
	}
	return verdict, nil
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
