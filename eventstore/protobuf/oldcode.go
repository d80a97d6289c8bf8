package protobuf

import (
	"fmt"
	"slices"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/evolution/upcast"
)

// OldCode declares the fields that a release has added to an event, in place of the struct tag that [eventstore.TypeOf]
// describes. A name is that of the .proto file, and applies to every message in the event:
//
//	eventstore.EncodedAs(protobuf.OldCode{Wait: []string{"fee"}, Ignore: []string{"note"}}.Codec())
type OldCode struct {
	// Wait has the fields that old code must not ignore. It treats an event with a value in one as a newer version.
	Wait []string
	// Ignore has the fields without which old code is right.
	Ignore []string
}

// Codec returns [Codec] with the declarations.
func (o OldCode) Codec() eventstore.Codec {
	return codec{&OldCode{slices.Clone(o.Wait), slices.Clone(o.Ignore)}}
}

func (o *OldCode) choiceFor(name string) upcast.OldCode {
	switch {
	case o != nil && slices.Contains(o.Wait, name):
		return upcast.Wait
	case o != nil && slices.Contains(o.Ignore, name):
		return upcast.Ignore
	}
	return ""
}

// waitNumber is the field that takes the place of [upcast.WaitMember]. No .proto file can declare this number.
const waitNumber protowire.Number = 19999

// pathOf returns the stored path of a field, such as "[2 3]".
func pathOf(parents []protowire.Number, number protowire.Number) string {
	return fmt.Sprint(append(parents, number))
}

// appendWaits adds to the encoding of m the paths of the fields in Wait that have a value.
func (o *OldCode) appendWaits(data []byte, m protoreflect.Message) []byte {
	var paths []string
	walk(m, nil, func(m protoreflect.Message, parents []protowire.Number) {
		for _, name := range o.Wait {
			if f := m.Descriptor().Fields().ByName(protoreflect.Name(name)); f != nil && m.Has(f) {
				paths = append(paths, pathOf(parents, f.Number()))
			}
		}
	})
	slices.Sort(paths)
	for _, path := range slices.Compact(paths) {
		data = protowire.AppendString(protowire.AppendTag(data, waitNumber, protowire.BytesType), path)
	}
	return data
}

// takeWaits removes those paths from the unknown fields of a decoded message, and returns them.
func takeWaits(m protoreflect.Message) (paths []string) {
	var rest []byte
	for raw := []byte(m.GetUnknown()); len(raw) > 0; {
		number, kind, size := protowire.ConsumeField(raw)
		if size < 0 { // unknownFields reports it
			return nil
		}
		if number == waitNumber && kind == protowire.BytesType {
			_, _, tagSize := protowire.ConsumeTag(raw)
			path, _ := protowire.ConsumeString(raw[tagSize:])
			paths = append(paths, path)
		} else {
			rest = append(rest, raw[:size]...)
		}
		raw = raw[size:]
	}
	if len(paths) > 0 {
		m.SetUnknown(rest)
	}
	return paths
}
