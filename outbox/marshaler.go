package outbox

import (
	"errors"
	"fmt"
	"reflect"
	"strconv"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/google/uuid"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/base/inner"
	"github.com/daybook-go/daybook/internal/evolution/upcast"
	"github.com/daybook-go/daybook/internal/messaging/cloudevent"
	"github.com/daybook-go/daybook/internal/privacy/personal"
)

// These headers make a copy of a split event's message stand for one part. The copy keeps the stored payload, so that
// personal fields stay encrypted if it is forwarded.
const (
	headerPart     = "daybook_part" // the index, from 0
	headerPartType = "daybook_parttype"
)

// marshalerSource is the CloudEvents source of messages that come from no store.
const marshalerSource = "urn:daybook:marshaler"

// Marshaler lets Watermill's package cqrs read published events. It implements cqrs.CommandEventMarshaler with the
// names, codecs and upcasters of a catalog. Also add [Marshaler.Middleware] to the router.
//
// A Marshaler is safe for concurrent use.
type Marshaler struct{ catalog *eventstore.Catalog }

// NewMarshaler returns a marshaler for the types of catalog. It panics if catalog is nil.
func NewMarshaler(catalog *eventstore.Catalog) *Marshaler {
	if catalog == nil {
		panic("outbox: NewMarshaler: catalog is nil: pass the result of eventstore.NewCatalog")
	}
	return &Marshaler{catalog: catalog}
}

// Name returns the current type name of v, which is an event or a pointer to one.
//
// It panics if the catalog lacks the type, because a handler of that type would never be called. An EventProcessor
// asks when the handler is added, and an EventGroupProcessor for each message.
func (m *Marshaler) Name(v any) string {
	name, err := m.nameOfType(reflect.TypeOf(v))
	if err != nil {
		panic(err)
	}
	return name
}

func (m *Marshaler) nameOfType(t reflect.Type) (string, error) {
	name, ok := inner.Of(m.catalog).TypeName(t)
	if !ok && t != nil && t.Kind() == reflect.Pointer {
		name, ok = inner.Of(m.catalog).TypeName(t.Elem())
	}
	if !ok {
		return "", fmt.Errorf("outbox: name event: Go type %v is no current type of the marshaler's catalog: "+
			"add it with eventstore.TypeOf, or use the type that replaced it", t)
	}
	return name, nil
}

// NameFromMessage returns the current type name of the event in msg. For a head, a skip marker, a retired type or a
// type that the catalog lacks, it returns the published name, which matches no handler.
//
// It panics if any name could make a processor acknowledge an event unhandled: msg has invalid headers, newer code has
// replaced its type, or it is split and has not passed [Marshaler.Middleware]. A router treats that panic as a failure
// of the handler.
func (m *Marshaler) NameFromMessage(msg *message.Message) string {
	name, err := m.nameOfMessage(msg)
	if err != nil {
		panic(err)
	}
	return name
}

func (m *Marshaler) nameOfMessage(msg *message.Message) (string, error) {
	if name := msg.Metadata[headerPartType]; m.catalog.Contains(name) {
		return name, nil
	}
	r, err := decodeAny(msg)
	if err != nil || !r.Kind.IsMessage() {
		return msg.Metadata[HeaderType], err
	}
	if name, ok := m.currentName(r.Type); ok {
		return name, nil
	}
	parts, err := m.parts(r.RecordedEvent)
	if isUnknownType(err) || err == nil && len(parts) == 0 {
		return r.Type, nil
	}
	if err != nil {
		return "", err
	}
	part, err := selectPart(msg, parts)
	return part.Type, err
}

// currentName follows a rename. It reports false for a split, retired or unknown type.
func (m *Marshaler) currentName(stored string) (string, bool) {
	if t := upcast.Of(m.catalog)[stored]; t != nil && t.Current() {
		return t.Name, true
	}
	return "", false
}

// Unmarshal decodes and upcasts the event in msg, and stores it in v, which must point to its current Go type. It reads
// the messages of a relay and of [Marshaler.Marshal]. Personal fields need the store's keys in this process.
//
// An unreadable message yields a [*HeaderError], or wraps the error of [eventstore.Catalog.DecodeAll].
func (m *Marshaler) Unmarshal(msg *message.Message, v any) error {
	target := reflect.ValueOf(v)
	if target.Kind() != reflect.Pointer || target.IsNil() {
		return fmt.Errorf("outbox: unmarshal message %q: target %T is nil or no pointer: pass the address of an event", msg.UUID, v)
	}
	r, err := decodeAny(msg)
	if err != nil {
		return err
	}
	var parts []eventstore.Part
	if r.Kind.IsMessage() {
		if parts, err = m.parts(r.RecordedEvent); err != nil {
			return err
		}
	}
	part, err := selectPart(msg, parts)
	if err != nil {
		return err
	}
	payload := reflect.ValueOf(part.Payload)
	if payload.Type() == target.Type() { // the catalog registers a pointer, as for Protocol Buffers
		payload = payload.Elem()
	}
	if !payload.Type().AssignableTo(target.Type().Elem()) {
		return fmt.Errorf("outbox: unmarshal message %q: target %T cannot hold an event of type %q: pass a pointer to %s",
			msg.UUID, v, part.Type, payload.Type())
	}
	target.Elem().Set(payload)
	return nil
}

// parts returns the current events that e stands for.
func (m *Marshaler) parts(e eventstore.RecordedEvent) ([]eventstore.Part, error) {
	parts, err := m.catalog.DecodeAll(e)
	if err != nil {
		return nil, &payloadError{id: e.ID, typ: e.Type, personal: personal.IsEnvelope(e.Data), err: err}
	}
	return parts, nil
}

// selectPart returns the one event that msg stands for.
func selectPart(msg *message.Message, parts []eventstore.Part) (eventstore.Part, error) {
	d := decoder{msg: msg}
	if len(parts) == 0 || len(parts) > 1 && msg.Metadata[headerPart] == "" {
		d.fail(HeaderType, fmt.Sprintf("stands for %d events", len(parts)), "add Marshaler.Middleware to the router")
	}
	i := d.optional(headerPart, 0, int64(len(parts)-1))
	if d.err != nil {
		return eventstore.Part{}, d.err
	}
	return parts[i], nil
}

// Marshal encodes v, an event or a pointer to one, for a cqrs.EventBus. The message has a new ID and no position in a
// log, so a Marshaler can read it, but an inbox or a subscription cannot.
//
// Marshal refuses personal values, which only a store encrypts.
func (m *Marshaler) Marshal(v any) (*message.Message, error) {
	if p := reflect.ValueOf(v); p.Kind() == reflect.Pointer && !p.IsNil() {
		if _, registered := inner.Of(m.catalog).TypeName(p.Type()); !registered {
			v = p.Elem().Interface()
		}
	}
	e, err := m.catalog.Encode(v)
	if err != nil {
		return nil, fmt.Errorf("outbox: marshal event: %w", err)
	}
	if personal.IsMarked(e.Data) {
		return nil, fmt.Errorf("outbox: marshal event %q: its personal fields would be published unencrypted: "+
			"append it to a store that publishes it, or send a type without them", e.Type)
	}
	msg := message.NewMessage(uuid.NewString(), e.Data)
	msg.Metadata = message.Metadata{
		HeaderSpecVersion:     cloudevent.SpecVersion,
		HeaderID:              msg.UUID,
		HeaderSource:          marshalerSource,
		HeaderType:            cloudevent.Escape(e.Type),
		HeaderDataContentType: cloudevent.Escape(e.ContentType),
		HeaderSchemaVersion:   strconv.Itoa(e.SchemaVersion),
	}
	if cloudevent.IsPlainASCII(e.ContentType) {
		msg.Metadata[HeaderContentType] = e.ContentType
	}
	for name, value := range e.Metadata.Headers {
		msg.Metadata[HeaderPrefix+cloudevent.EscapeName(name)] = cloudevent.Escape(value)
	}
	return msg, nil
}

// decodeAny is like [Decode], but also reads the messages of [Marshaler.Marshal].
func decodeAny(msg *message.Message) (Received, error) {
	if msg.Metadata[HeaderSource] != marshalerSource {
		return Decode(msg)
	}
	d := decoder{msg: msg}
	r := Received{Kind: KindMessage}
	r.ID = d.uuid(HeaderID)
	r.Type = d.required(HeaderType)
	r.ContentType = d.required(HeaderDataContentType)
	r.SchemaVersion = int(d.number(HeaderSchemaVersion, 1, 1<<31-1))
	r.Metadata = eventstore.Metadata{
		Tenant: d.text(HeaderTenant), CorrelationID: msg.Metadata[cloudevent.WatermillCorrelationID], Headers: d.headers(),
	}
	if r.Metadata.Tenant != "" {
		r.Flags = eventstore.FlagTenant
	}
	r.Data = msg.Payload
	return d.result(r)
}

// Middleware does what the interface of a marshaler cannot. Add it to the router as the last middleware.
//
//   - It calls next once for each part of a split event, in order, with the part's ID as the message's UUID. If a part
//     fails, the message fails, and a retry starts with the first part.
//   - It acknowledges heads, skip markers and retired events.
//   - It gives the context the event's tenant and correlation ID, and the event as the cause. See
//     [eventstore.MetadataFrom].
//
// Messages of other publishers pass unchanged.
func (m *Marshaler) Middleware(next message.HandlerFunc) message.HandlerFunc {
	return func(msg *message.Message) ([]*message.Message, error) {
		if msg.Metadata[HeaderKind] == "" && msg.Metadata[HeaderSource] != marshalerSource {
			return next(msg)
		}
		r, err := decodeAny(msg)
		if err != nil || !r.Kind.IsMessage() {
			return nil, err
		}
		ctx := msg.Context()
		defer msg.SetContext(ctx) // retries would otherwise nest the contexts
		msg.SetContext(eventstore.WithMetadata(ctx, eventstore.Metadata{
			Tenant: tenancy.Of(&r.EventData), CorrelationID: r.Metadata.CorrelationID, CausationID: r.ID.String(),
		}))
		if _, current := m.currentName(r.Type); current || msg.Metadata[headerPart] != "" {
			return next(msg)
		}
		parts, err := m.parts(r.RecordedEvent)
		if isUnknownType(err) {
			return next(msg)
		}
		if err != nil {
			return nil, err
		}
		return handleParts(msg, parts, next)
	}
}

func handleParts(msg *message.Message, parts []eventstore.Part, next message.HandlerFunc) ([]*message.Message, error) {
	var produced []*message.Message
	for i, part := range parts {
		one := msg.CopyWithContext()
		one.UUID = part.ID.String()
		one.Metadata[headerPart] = strconv.Itoa(i)
		one.Metadata[headerPartType] = part.Type
		more, err := next(one)
		if err != nil {
			return nil, err
		}
		produced = append(produced, more...)
	}
	return produced, nil
}

func isUnknownType(err error) bool {
	_, unknown := errors.AsType[*eventstore.UnknownTypeError](err)
	_, undecodable := errors.AsType[*eventstore.DecodeError](err) // an upcaster's error can wrap anything
	return unknown && !undecodable
}

// payloadError reports an unreadable payload. Watermill copies its text to logs and poison queues, which no erasure
// reaches, so the text omits a cause that could quote personal values.
type payloadError struct {
	id       uuid.UUID
	typ      string
	personal bool
	err      error
}

func (e *payloadError) Error() string {
	beforeDecryption := isUnknownType(e.err) || errors.Is(e.err, eventstore.ErrNewerVersion) ||
		errors.Is(e.err, personal.ErrUnavailable) || errors.Is(e.err, personal.ErrTampered)
	if e.personal && !beforeDecryption {
		return fmt.Sprintf("outbox: unmarshal message %q: type %q cannot be decoded, and the cause may quote personal values: "+
			"read it with errors.Unwrap", e.id, e.typ)
	}
	return fmt.Sprintf("outbox: unmarshal message %q: %v", e.id, e.err)
}

func (e *payloadError) Unwrap() error { return e.err }
