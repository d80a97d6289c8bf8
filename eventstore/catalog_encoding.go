package eventstore

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"reflect"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/internal/base/inner"
	"github.com/daybook-go/daybook/internal/command/tagging"
	"github.com/daybook-go/daybook/internal/evolution/upcast"
	"github.com/daybook-go/daybook/internal/privacy/personal"
)

// Encode converts event, a value of a registered Go type, to the form that a store appends. The result has the type's
// current schema version. Its ID, metadata and flags are zero. Encode neither modifies nor retains event.
//
// A type declared with [RenamedFrom], or as a part of a [Split], also gets the metadata header "daybook-replaces". The
// header makes older code wait at the event instead of skipping it.
//
// Personal fields (see package privacy) are only marked in the result. The store encrypts them when it appends the
// event.
//
// Encode returns an [*InvalidError] if the Go type is not registered or the value cannot be stored without loss. Its
// error matches [ErrNewerVersion] if the event has a value in a field that only another release tags as personal.
func (c *Catalog) Encode(event any) (EventData, error) {
	r, ok := inner.Of(c).byType[reflect.TypeOf(event)]
	if !ok {
		return EventData{}, c.unknownGoTypeError(event)
	}
	if err := r.Chain.CheckWithheld(event); err != nil {
		return EventData{}, fmt.Errorf("event %q cannot be stored: %w", r.Name, err)
	}
	data, err := personal.Marshal(upcast.For(r.codec, upcast.AsEvent), event)
	var tags *tagging.Set
	if err == nil && len(r.tags) > 0 {
		tags, err = tagging.Of(c)[r.Name].Compute(data)
	}
	if err != nil {
		return EventData{}, &InvalidError{
			Field: fmt.Sprintf("event %q", r.Name), Value: r.goType.String(), Reason: "cannot be stored",
			Remedy: err.Error(),
		}
	}
	e := EventData{Type: r.Name, SchemaVersion: r.Chain.Version(), ContentType: r.codec.ContentType(), Data: data, Tags: tags}
	if value, ok := c.replaces[r.Name]; ok {
		e.Replaces, e.Metadata.Headers = value, map[string]string{upcast.ReplacesHeader: value}
	}
	return e, nil
}

// unknownGoTypeError explains why event cannot be encoded, with a specific remedy for each common mistake.
func (c *Catalog) unknownGoTypeError(event any) error {
	invalid := &InvalidError{
		Field: "event", Value: fmt.Sprintf("%T", event), Reason: "has a Go type that is in no catalog",
		Remedy: "add it to the catalog with TypeOf",
	}
	t := reflect.TypeOf(event)
	if t == nil {
		invalid.Reason, invalid.Remedy = "is nil", "pass an event"
	} else if t.Kind() == reflect.Pointer && inner.Of(c).byType[t.Elem()] != nil {
		invalid.Reason, invalid.Remedy = "is a pointer to an event", "pass the event itself"
	}
	for _, r := range c.registrations() {
		for version := 1; r.Chain != nil && version <= r.Chain.Version(); version++ {
			if r.Chain.TypeAt(version) == t {
				invalid.Reason, invalid.Remedy = fmt.Sprintf("only reads older events of %q", r.Name), fmt.Sprintf("pass the current Go types of %q", r.Yields())
			}
		}
	}
	return invalid
}

// Decode returns the payload of e as a value of the Go type registered for e.Type, upcast to the current schema
// version. If the Go type lacks a stored field that was not declared with [DropField], Decode logs a warning to
// [slog.Default], once per type.
//
// Decode returns an [*UnknownTypeError] if the catalog does not know e.Type. It returns a [*DecodeError] if
//   - the payload is corrupt or does not fit the Go type;
//   - no codec reads the content type;
//   - an upcaster fails;
//   - newer code wrote the event ([ErrNewerVersion]), in a later version or, if an aggregate declares the Go type, with a
//     value in a new field that is tagged oldcode:"wait";
//   - the type is split or retired, which requires [Catalog.DecodeAll].
func (c *Catalog) Decode(e RecordedEvent) (any, error) {
	r, codec, err := c.lookup(&e)
	if err != nil {
		return nil, err
	}
	if !r.Current() {
		return nil, decodeError(&e, errSplitOrRetired)
	}
	return r.decode(codec, &e)
}

var errSplitOrRetired = errors.New("the type is split or retired, so it has no single payload: use Catalog.DecodeAll")

// Part is one of the events that [Catalog.DecodeAll] returns for a stored event.
type Part struct {
	// Type is the current name of the event type.
	Type string
	// ID is the stored event's ID. For the second and later parts of a [Split], it is derived from that ID and the
	// part's index, so it is the same on every read.
	ID      uuid.UUID
	Payload any
}

// DecodeAll is like [Catalog.Decode], but also handles split and retired types. It returns the parts of a [Split] type
// in order, no parts for a [Retired] type, and one part otherwise. It returns no parts with an error.
func (c *Catalog) DecodeAll(e RecordedEvent) ([]Part, error) {
	return c.appendParts(make([]Part, 0, 1), &e) // DecodeAll is inlined, so the slice can stay on the caller's stack
}

func (c *Catalog) appendParts(parts []Part, e *RecordedEvent) ([]Part, error) {
	r, codec, err := c.lookup(e)
	if err != nil || r.Chain == nil {
		return nil, err
	}
	payload, err := r.decode(codec, e)
	if err != nil {
		return nil, err
	}
	if r.Current() {
		return append(parts, Part{Type: r.Name, ID: e.ID, Payload: payload}), nil
	}
	var split []Part
	if err := r.Expand(payload, func(name, key string, payload any) {
		id := e.ID
		if key != "" {
			id = uuid.NewSHA1(e.ID, []byte("\x00part"+key)) // the zero byte avoids a clash with the IDs of Route.Message
		}
		split = append(split, Part{Type: name, ID: id, Payload: payload})
	}); err != nil {
		return nil, decodeError(e, err)
	}
	return split, nil
}

// DecodeAs decodes e and returns it with a payload of type E, which is the registered Go type or an interface that it
// implements. It returns the errors of [Catalog.Decode], and a [*DecodeError] if the payload is not an E.
func DecodeAs[E any](c *Catalog, e RecordedEvent) (Event[E], error) {
	event := Event[E]{
		ID: e.ID, Stream: e.ShortStream(), Version: e.Version, Position: e.Position,
		RecordedAt: e.RecordedAt, Metadata: e.Metadata,
	}
	r, codec, err := c.lookup(&e)
	if err != nil {
		return Event[E]{}, err
	}
	if !r.Current() {
		return Event[E]{}, decodeError(&e, errSplitOrRetired)
	}
	if exact, ok := r.reader.(*upcast.ReaderOf[E]); ok && max(e.SchemaVersion, 1) == r.Chain.Version() {
		dropped, err := exact.Into(&event.Payload, codec, e.Data, nil, r.reportsDropped())
		if len(dropped) > 0 && err == nil {
			err = r.checkDropped(&e, dropped)
		}
		if err != nil {
			return Event[E]{}, decodeError(&e, err)
		}
		return event, nil
	}
	payload, err := r.decode(codec, &e)
	if err != nil {
		return Event[E]{}, err
	}
	fits := false
	if event.Payload, fits = payload.(E); !fits {
		return Event[E]{}, decodeError(&e, fmt.Errorf("the Go type %s is not assignable to %s: decode it as the registered type or an interface that it implements", r.goType, reflect.TypeFor[E]()))
	}
	return event, nil
}

// lookup returns the registration and the codec for e. The codec is nil for a retired type.
func (c *Catalog) lookup(e *RecordedEvent) (*registration, Codec, error) {
	r, ok := c.stored[e.Type]
	if !ok {
		if _, marked := e.Metadata.Headers[upcast.ReplacesHeader]; marked {
			if err := upcast.CheckReplaced(c.Types(), e.Type, e.Metadata.Headers); err != nil {
				return nil, nil, decodeError(e, err)
			}
		}
		return nil, nil, &UnknownTypeError{Type: e.Type, Stream: e.Stream, Version: e.Version, Position: e.Position}
	}
	if r.Chain == nil {
		return r, nil, nil
	}
	if err := r.Chain.CheckVersion(e.SchemaVersion); err != nil {
		return nil, nil, decodeError(e, err)
	}
	if err := personal.CheckOwner(e.Data, e.ID); err != nil {
		return nil, nil, decodeError(e, err)
	}
	if e.ContentType == r.codec.ContentType() {
		return r, r.codec, nil
	}
	if codec, ok := builtinCodec(e.ContentType); ok {
		return r, codec, nil
	}
	return nil, nil, decodeError(e, fmt.Errorf("no codec reads the content type %q: register the type with EncodedAs and the codec that wrote it", e.ContentType))
}

func (r *registration) decode(codec Codec, e *RecordedEvent) (any, error) {
	payload, dropped, err := r.Chain.Read(codec, e.SchemaVersion, e.Data, r.reportsDropped())
	if len(dropped) > 0 {
		err = cmp.Or(r.checkDropped(e, dropped), err) // an upcaster may have failed for lack of the field
	}
	if err != nil {
		return nil, decodeError(e, err)
	}
	return payload, nil
}

func (r *registration) reportsDropped() bool { return r.Owned() || !r.warned.Load() }

// checkDropped fails if the type of an aggregate lacks a field that old code must not ignore. Otherwise it logs that
// decoding dropped stored fields, once per type.
func (r *registration) checkDropped(e *RecordedEvent, dropped []upcast.Dropped) error {
	if err := upcast.CheckNeeded(dropped); err != nil && r.Owned() {
		return err
	}
	if !r.warned.Load() && !r.warned.Swap(true) {
		slog.Warn("eventstore: decoding dropped stored fields: declare RenameField or DropField, unless newer code added them",
			"type", r.Name, "schema_version", max(e.SchemaVersion, 1), "fields", fmt.Sprint(dropped), "position", e.Position.String())
	}
	return nil
}

func decodeError(e *RecordedEvent, err error) error {
	return &DecodeError{Type: e.Type, Stream: e.Stream, Version: e.Version, Position: e.Position, Err: err}
}
