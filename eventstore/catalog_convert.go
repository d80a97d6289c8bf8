package eventstore

import (
	"errors"
	"fmt"
	"log/slog"
	"reflect"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/internal/evolution/upcast"
	"github.com/daybook-go/daybook/internal/privacy/personal"
)

// Encode returns event, a value of a registered Go type, as what a store appends. ID, metadata and flags are left
// zero, and the schema version is the current one. The event is not changed and not kept.
//
// A type with [RenamedFrom] and a part of a [Split] get the metadata header "daybook-replaces". It makes older
// code wait at the event instead of skipping it.
// Personal fields (see package privacy) are only marked in the result; the store encrypts them.
//
// An unknown Go type and a value that cannot be stored without loss give an [*InvalidError].
func (c *Catalog) Encode(event any) (EventData, error) {
	r, ok := c.byType[reflect.TypeOf(event)]
	if !ok {
		return EventData{}, c.unknownGoType(event)
	}
	data, err := personal.Marshal(r.codec, event)
	if err != nil {
		return EventData{}, &InvalidError{
			Field: fmt.Sprintf("event %q", r.Name), Value: r.goType.String(), Reason: "cannot be stored",
			Remedy: err.Error(),
		}
	}
	e := EventData{Type: r.Name, SchemaVersion: r.Chain.Version(), ContentType: r.codec.ContentType(), Data: data}
	if value, ok := c.replaces[r.Name]; ok {
		e.Replaces, e.Metadata.Headers = value, map[string]string{upcast.ReplacesHeader: value}
	}
	return e, nil
}

func (c *Catalog) unknownGoType(event any) error {
	fault := &InvalidError{
		Field: "event", Value: fmt.Sprintf("%T", event), Reason: "has a Go type that is in no catalog",
		Remedy: "add it to the catalog with TypeOf",
	}
	t := reflect.TypeOf(event)
	if t == nil {
		fault.Reason, fault.Remedy = "is nil", "pass an event"
	} else if _, known := c.byType[indirect(t)]; known {
		fault.Reason, fault.Remedy = "is a pointer to an event", "pass the event itself"
	}
	for _, r := range c.registrations() {
		for version := 1; r.Chain != nil && version <= r.Chain.Version(); version++ {
			if r.Chain.TypeAt(version) == t {
				fault.Reason, fault.Remedy = fmt.Sprintf("only reads older events of %q", r.Name), fmt.Sprintf("pass the current Go types of %q", r.Yields())
			}
		}
	}
	return fault
}

func indirect(t reflect.Type) reflect.Type {
	if t.Kind() == reflect.Pointer {
		return t.Elem()
	}
	return t
}

// Decode returns the payload of e as a value of the Go type registered for e.Type, upcast to the current version. The
// first time that a type loses a stored field without [DropField], a warning goes to [slog.Default].
//
// A name that the catalog does not know gives an [*UnknownTypeError]; bytes that are damaged or do not fit the type, a
// content type without a codec, a failed upcaster and a schema version newer than the code ([ErrNewerVersion]) give a
// [*DecodeError]. So does a split or retired type, which needs [Catalog.DecodeAll].
func (c *Catalog) Decode(e RecordedEvent) (any, error) {
	r, codec, err := c.find(&e)
	if err != nil {
		return nil, err
	}
	if !r.Current() {
		return nil, decodeError(&e, errNotSingle)
	}
	return r.decode(codec, &e)
}

var errNotSingle = errors.New("the type is split or retired, so it has no single payload: use Catalog.DecodeAll")

// Part is one of the events that a stored event is read as.
type Part struct {
	// Type is the current wire name.
	Type string
	// ID is the stored event's ID. The second and later results of a split function get a UUID derived from it and
	// their index, which is the same on every read.
	ID      uuid.UUID
	Payload any
}

// DecodeAll is [Catalog.Decode] for every kind of type. It returns no part for a [Retired] type, the parts in order for
// a [Split] type, and otherwise one. On an error it returns none.
func (c *Catalog) DecodeAll(e RecordedEvent) ([]Part, error) {
	return c.appendParts(make([]Part, 0, 1), &e) // inlined, so that the slice can stay on the caller's stack
}

func (c *Catalog) appendParts(parts []Part, e *RecordedEvent) ([]Part, error) {
	r, codec, err := c.find(e)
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
			id = uuid.NewSHA1(e.ID, []byte("\x00part"+key)) // no topic has this name; see Route.Message
		}
		split = append(split, Part{Type: name, ID: id, Payload: payload})
	}); err != nil {
		return nil, decodeError(e, err)
	}
	return split, nil
}

// DecodeAs returns e with its payload as an E: the registered Go type itself, or an interface that it implements.
// Errors are those of [Catalog.Decode]; a payload that is no E gives a [*DecodeError].
func DecodeAs[E any](c *Catalog, e RecordedEvent) (Event[E], error) {
	event := Event[E]{
		ID: e.ID, Stream: e.Stream, Version: e.Version, Position: e.Position,
		RecordedAt: e.RecordedAt, Metadata: e.Metadata,
	}
	r, codec, err := c.find(&e)
	if err != nil {
		return Event[E]{}, err
	}
	if !r.Current() {
		return Event[E]{}, decodeError(&e, errNotSingle)
	}
	if exact, ok := r.reader.(*upcast.ReaderOf[E]); ok && max(e.SchemaVersion, 1) == r.Chain.Version() {
		dropped, err := exact.Into(&event.Payload, codec, e.Data, nil, !r.warned.Load())
		if err != nil {
			return Event[E]{}, decodeError(&e, err)
		}
		if len(dropped) > 0 {
			r.warn(&e, dropped)
		}
		return event, nil
	}
	payload, err := r.decode(codec, &e)
	if err != nil {
		return Event[E]{}, err
	}
	fits := false
	if event.Payload, fits = payload.(E); !fits {
		return Event[E]{}, decodeError(&e, fmt.Errorf("the Go type %s is no %s: register the type that the reader wants", r.goType, reflect.TypeFor[E]()))
	}
	return event, nil
}

// find returns the type and codec of e. A retired type has no codec.
func (c *Catalog) find(e *RecordedEvent) (*registration, Codec, error) {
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
	payload, dropped, err := r.Chain.Read(codec, e.SchemaVersion, e.Data, !r.warned.Load())
	if err != nil {
		return nil, decodeError(e, err)
	}
	if len(dropped) > 0 {
		r.warn(e, dropped)
	}
	return payload, nil
}

// warn logs the first loss of stored fields of the type.
func (r *registration) warn(e *RecordedEvent, dropped []upcast.Dropped) {
	if r.warned.Swap(true) {
		return
	}
	slog.Warn("eventstore: decoding dropped stored fields: declare RenameField or DropField, unless newer code added them",
		"type", r.Name, "schema_version", max(e.SchemaVersion, 1), "fields", fmt.Sprint(dropped), "position", e.Position.String())
}

func decodeError(e *RecordedEvent, err error) error {
	return &DecodeError{Type: e.Type, Stream: e.Stream, Version: e.Version, Position: e.Position, Err: err}
}
