package protobuf

import (
	"fmt"
	"reflect"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/daybook-go/daybook/internal/evolution/shape"
	"github.com/daybook-go/daybook/internal/evolution/upcast"
)

// Shape implements shape.Describer.
func (c codec) Shape(t reflect.Type) *shape.Node {
	if !isMessage(t) {
		return &shape.Node{Kind: "unreadable " + t.String()}
	}
	all := shapes{}
	root := all.message(reflect.Zero(t).Interface().(proto.Message).ProtoReflect().Descriptor())
	for _, node := range all {
		for name, f := range node.Fields {
			_, label, _ := strings.Cut(name, " ")
			f.OldCode = c.oldCode.choiceFor(label)
		}
	}
	return root
}

// shapes holds one node per message, so that a recursive message becomes a cycle.
type shapes map[protoreflect.FullName]*shape.Node

func (s shapes) message(d protoreflect.MessageDescriptor) *shape.Node {
	if node, ok := s[d.FullName()]; ok {
		return node
	}
	node := &shape.Node{Kind: shape.Struct, Fields: map[string]*shape.Field{}}
	s[d.FullName()] = node
	for i := range d.Fields().Len() {
		f := d.Fields().Get(i)
		node.Fields[fmt.Sprintf("#%d %s", f.Number(), f.Name())] = &shape.Field{Node: s.field(f), Optional: true}
	}
	return node
}

func (s shapes) field(f protoreflect.FieldDescriptor) *shape.Node {
	switch {
	case f.IsMap():
		return &shape.Node{Kind: shape.Map, Key: s.value(f.MapKey()), Elem: s.value(f.MapValue())}
	case f.IsList():
		return &shape.Node{Kind: shape.List, Elem: s.value(f)}
	}
	return s.value(f)
}

func (s shapes) value(f protoreflect.FieldDescriptor) *shape.Node {
	switch {
	case f.Message() != nil:
		return s.message(f.Message())
	case f.Enum() != nil:
		return enumShape(f.Enum().Values())
	}
	return &shape.Node{Kind: f.Kind().String()}
}

// enumShape describes enum values as numbered fields, because removing or renumbering a value also changes how stored
// events are read.
func enumShape(values protoreflect.EnumValueDescriptors) *shape.Node {
	node := &shape.Node{Kind: shape.Struct, Fields: map[string]*shape.Field{}}
	for i := range values.Len() {
		v := values.ByNumber(values.Get(i).Number()) // the first of several aliases
		// Old code keeps the number of a value that it lacks, so a new value needs no declaration.
		node.Fields[fmt.Sprintf("#%d %s", v.Number(), v.Name())] = &shape.Field{Node: &shape.Node{Kind: "enum value"}, OldCode: upcast.Ignore, Optional: true}
	}
	return node
}
