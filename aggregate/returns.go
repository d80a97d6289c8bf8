package aggregate

import (
	"context"
	"errors"
	"fmt"
	"reflect"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/stage"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/base/inner"
	"github.com/daybook-go/daybook/internal/base/roundtrip"
	"github.com/daybook-go/daybook/internal/privacy/personal"
)

// maxStoredResult is the size limit of [eventstore.Outcome.Result].
const maxStoredResult = 1 << 20

// Returns declares the result of a command on one aggregate. The function gets the aggregate's ID, the command's own
// events, which may be none, and the state after them. Like a decision, it may run more than once, must depend only on
// its arguments. The caller receives a copy of its value, from App.Call, as bus.Reply.Result or as
// [Result.Value]. A refused command has no result.
//
// The result is stored with the idempotency key, so a duplicate gets the same R. One that has personal fields or exceeds
// 1 MiB is not stored there. For a duplicate, it is computed again from the stored events, and so is one that has been
// erased, or was stored without this option or for another R. If the stream has been deleted, a duplicate gets an error.
//
// R must be a type that [eventstore.Msgpack] can store. If the function does not fit the aggregate, the command's
// registration fails, and Handle returns [ErrMisuse]. So does [Transact]; see daybook.Transaction.
func Returns[S, E, R any](result func(id string, events []E, state S) R) HandleOption {
	o := &returnsOption{state: reflect.TypeFor[S](), event: reflect.TypeFor[E](), result: reflect.TypeFor[R]()}
	if result == nil {
		o.invalid = errors.New("the function is nil: pass one, or remove the option")
		return o
	}
	o.invalid = errors.Join(checkResultType(o.result), personal.CheckTags(o.result))
	o.call = func(id string, events []any, state stateBox) any {
		typed := make([]E, len(events))
		for i, event := range events {
			typed[i] = event.(E)
		}
		return new(result(id, typed, unbox[S](state)))
	}
	return o
}

type returnsOption struct {
	state, event, result reflect.Type
	invalid              error                                             // the mistake that needs no aggregate to be seen
	call                 func(id string, events []any, state stateBox) any // returns a *R
}

// ResultType implements [stage.ResultOption].
func (o *returnsOption) ResultType() reflect.Type { return o.result }

var _ stage.ResultOption = (*returnsOption)(nil)

func (o *returnsOption) applyHandle(c *handleConfig) {
	if c.returns != nil {
		o = &returnsOption{invalid: errors.New("the option is given twice: return one struct with both values")}
	}
	c.returns = o
}

func checkResultType(t reflect.Type) error {
	if t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	if _, err := eventstore.Msgpack.Marshal(reflect.MakeSlice(reflect.SliceOf(t), 0, 0).Interface()); err != nil {
		return fmt.Errorf("the result %s cannot be stored: %w", t, err)
	}
	if excluded := roundtrip.Excluded(t, "msgpack", roundtrip.WriteMsgpack); len(excluded) > 0 {
		return fmt.Errorf("field %s of the result is not stored, so it would be lost: remove its tag `msgpack:\"-\"`", excluded[0])
	}
	return nil
}

// check returns an error unless the option suits the aggregates of a type. A nil option does.
func (o *returnsOption) check(d *definition) error {
	switch {
	case o == nil:
		return nil
	case o.invalid != nil:
		return fmt.Errorf("aggregate.Returns: %w", o.invalid)
	case o.state != d.state.goType || o.event != d.event:
		return fmt.Errorf("aggregate.Returns takes []%s and %s, which do not fit aggregate %q: pass a func(id string, events []%s, state %s) %s",
			o.event, o.state, d.category, d.event, d.state.goType, o.result)
	}
	return nil
}

// checkCopies is check, and also reports the untagged fields of the result that an event has as personal fields.
func (o *returnsOption) checkCopies(d *definition) error {
	if err := o.check(d); err != nil || o == nil {
		return err
	}
	var events []reflect.Type
	for _, name := range d.catalog.Types() {
		if t, _ := inner.Of(d.catalog).GoType(name); personal.Has(t) {
			events = append(events, t)
		}
	}
	return errors.Join(personal.CheckNames(o.result, events)...)
}

// compute calls the function for stored or pending events. It returns the encoded result, and a copy decoded from that.
func (o *returnsOption) compute(d *definition, id string, recorded []eventstore.RecordedEvent, state stateBox) (data []byte, value any, err error) {
	var events []any
	for _, e := range recorded {
		parts, err := d.catalog.DecodeAll(e)
		if err != nil {
			return nil, nil, err
		}
		for _, part := range parts {
			events = append(events, part.Payload)
		}
	}
	if data, err = eventstore.Msgpack.Marshal(o.call(id, events, state)); err != nil {
		return nil, nil, err
	}
	value, err = o.decode(data)
	return data, value, err
}

func (o *returnsOption) decode(data []byte) (any, error) {
	pointer := reflect.New(o.result)
	err := eventstore.Msgpack.Unmarshal(data, pointer.Interface())
	return pointer.Elem().Interface(), err
}

// setResult computes the result of the member's pending events, unless o is nil.
func (m *member) setResult(o *returnsOption) error {
	if o == nil {
		return nil
	}
	w := m.work
	recorded := make([]eventstore.RecordedEvent, len(m.pending))
	for i, data := range m.pending {
		recorded[i] = eventstore.RecordedEvent{EventData: data, Stream: m.id, Version: m.base.version + eventstore.Version(i) + 1}
	}
	state, err := m.lendState()
	if err != nil {
		return err
	}
	data, value, err := o.compute(m.repository.typ, tenancy.Trim(w.tenant, m.id.ID), recorded, state)
	if err != nil {
		return w.fail(&storeError{w.operation, fmt.Errorf("the result: %w", err)})
	}
	w.value, w.result = value, data
	if len(data) > maxStoredResult || personal.Has(o.result) { // an outcome is not encrypted
		w.result = nil
	}
	return nil
}

// firstResult returns the result for a duplicate. first has the state after the original call.
func (r *repository) firstResult(ctx context.Context, o *returnsOption, id string, stream eventstore.StreamID, first Result[stateBox], stored []byte) (any, error) {
	if value, err := o.decode(stored); err == nil && len(stored) > 0 && encodesAs(value, stored) {
		return value, nil
	}
	if first.StateErr != nil {
		return nil, first.StateErr
	}
	var recorded []eventstore.RecordedEvent
	if first.Written > 0 {
		for e, err := range r.store.ReadStream(ctx, stream, eventstore.Range{From: first.Version - eventstore.Version(first.Written) + 1, To: first.Version}) {
			if err != nil {
				return nil, err
			}
			recorded = append(recorded, e)
		}
	}
	_, value, err := o.compute(r.typ, id, recorded, first.State)
	return value, err
}
