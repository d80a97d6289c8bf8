// Package protobuf stores generated Protocol Buffers messages as events. A message is a pointer everywhere: in catalogs,
// decisions, folds, sagas and upcasters.
//
//	var Events = eventstore.NewCatalog(
//		eventstore.TypeOf[*finepb.Paid]("fine.paid", eventstore.EncodedAs(protobuf.Codec)),
//	)
//
// An aggregate can use proto.Message as its event type. Handlers must not modify the messages that they receive.
//
// # Changing a message
//
// Shapes identify fields and enum values by number, so renaming one needs no declaration. List a new field in [OldCode].
// To remove one, reserve its number and declare it with [eventstore.DropField]. A changed number or type needs [eventstore.Upcast]
// from a copy of the old message. Upcast also converts a struct that a built-in codec stored into a message.
//
// # Limits
//
// Shapes do not describe oneof membership, proto2 defaults, required fields, extensions or the content of an Any.
// Package privacy cannot encrypt the fields of a message. Commands and saga state cannot hold messages; copy the fields.
//
// Equal messages have equal bytes within one build of a program. The protobuf module does not promise that across its
// versions or changes of the message, so an append that another build repeats with the same event IDs may be refused.
package protobuf

import (
	"errors"
	"fmt"
	"reflect"
	"slices"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/evolution/upcast"
)

// Codec stores messages in the binary wire format, with the content type application/protobuf. Unknown fields stay in
// the decoded message. A known field that was stored with another wire type is an error.
var Codec eventstore.Codec = codec{}

type codec struct{ oldCode *OldCode } // nil in Codec

var _ upcast.TypeChecker = codec{}

func (codec) ContentType() string { return "application/protobuf" }

// CheckMessageType lets catalogs accept pointers as event types.
func (c codec) CheckMessageType(t reflect.Type) error { return c.CheckType(t) }

// CheckType returns an error unless t is a pointer to a generated message.
func (codec) CheckType(t reflect.Type) error {
	switch {
	case isMessage(t):
		return nil
	case isMessage(reflect.PointerTo(t)):
		return fmt.Errorf("%s is a protobuf message, which must not be copied: use *%[1]s", t)
	}
	return fmt.Errorf("%s is not a generated protobuf message: use a type from protoc-gen-go, or another codec", t)
}

// isMessage reports whether t is a pointer to a generated message. It excludes dynamic messages, and structs that embed
// a message, whose other fields would be lost.
func isMessage(t reflect.Type) bool {
	if t.Kind() != reflect.Pointer || t.Elem().Kind() != reflect.Struct || !t.Implements(reflect.TypeFor[proto.Message]()) {
		return false
	}
	state, ok := t.Elem().FieldByName("state")
	return ok && len(state.Index) == 1
}

func (c codec) Marshal(v any) ([]byte, error) {
	if variable, ok := pointerVariable(v); ok {
		v = variable.Interface()
	}
	m, err := asMessage(v)
	if err != nil {
		return nil, err
	}
	data, err := proto.MarshalOptions{Deterministic: true}.Marshal(m)
	if err != nil || c.oldCode == nil {
		return data, err
	}
	return c.oldCode.appendWaits(data, m.ProtoReflect()), nil
}

// Unmarshal decodes into v, which is a message or the address of a variable that receives a new one.
func (c codec) Unmarshal(data []byte, v any) error {
	_, err := c.UnmarshalReport(data, v)
	return err
}

// UnmarshalReport is like Unmarshal, but also returns the stored fields that the message neither declares nor reserves.
func (codec) UnmarshalReport(data []byte, v any) ([]upcast.Dropped, error) {
	if variable, ok := pointerVariable(v); ok {
		variable.Set(reflect.New(variable.Type().Elem()))
		v = variable.Interface()
	}
	m, err := asMessage(v)
	if err != nil {
		return nil, err
	}
	if err := proto.Unmarshal(data, m); err != nil {
		return nil, err
	}
	unknown := unknownFields{waits: takeWaits(m.ProtoReflect())}
	walk(m.ProtoReflect(), nil, unknown.inspect)
	return unknown.dropped, unknown.err
}

// pointerVariable returns *v if v is a pointer to a pointer.
func pointerVariable(v any) (reflect.Value, bool) {
	variable := reflect.Indirect(reflect.ValueOf(v))
	return variable, variable.Kind() == reflect.Pointer
}

func asMessage(v any) (proto.Message, error) {
	m, ok := v.(proto.Message)
	if !ok {
		return nil, fmt.Errorf("%T is not a protobuf message: pass a pointer to a generated type", v)
	}
	if !m.ProtoReflect().IsValid() {
		return nil, errors.New("the message is nil: pass a pointer to a value")
	}
	return m, nil
}

// maxReported bounds the unknown fields that are reported for one payload.
const maxReported = 32

// unknownFields inspects the bytes that proto.Unmarshal assigned to no field. They include values whose field changed
// its wire type, which would otherwise read as zero.
type unknownFields struct {
	waits   []string // the paths that old code must not ignore
	dropped []upcast.Dropped
	err     error
}

// walk visits m and the messages in it, each with the numbers of the fields that lead to it.
func walk(m protoreflect.Message, path []protowire.Number, visit func(protoreflect.Message, []protowire.Number)) {
	visit(m, path)
	fields := m.Descriptor().Fields()
	for i := range fields.Len() {
		switch f := fields.Get(i); {
		case f.Message() == nil || !m.Has(f):
		case f.IsList():
			list := m.Get(f).List()
			for k := range list.Len() {
				walk(list.Get(k).Message(), append(path, f.Number()), visit)
			}
		case !f.IsMap():
			walk(m.Get(f).Message(), append(path, f.Number()), visit)
		case f.MapValue().Message() != nil:
			for _, value := range m.Get(f).Map().Range {
				walk(value.Message(), append(path, f.Number()), visit)
			}
		}
	}
}

func (u *unknownFields) inspect(m protoreflect.Message, path []protowire.Number) {
	message, raw := m.Descriptor(), m.GetUnknown()
	for len(raw) > 0 && u.err == nil {
		number, _, size := protowire.ConsumeField(raw)
		if u.err = protowire.ParseError(size); u.err != nil {
			return
		}
		raw = raw[size:]
		if f := message.Fields().ByNumber(number); f != nil {
			u.err = fmt.Errorf("field %s: the stored value does not fit %s: restore its type, or use Upcast", f.FullName(), f.Kind())
			return
		}
		found := upcast.Dropped{Path: fmt.Sprintf("#%d of %s", number, message.Name())}
		found.Needed = len(u.waits) > 0 && slices.Contains(u.waits, pathOf(path, number))
		if !message.ReservedRanges().Has(number) && (len(u.dropped) < maxReported || found.Needed) && !slices.Contains(u.dropped, found) {
			u.dropped = append(u.dropped, found)
		}
	}
}
