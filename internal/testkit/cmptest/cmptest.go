// Package cmptest holds the comparison rules that the test kits share.
package cmptest

import (
	"reflect"

	"github.com/google/go-cmp/cmp"
)

// Everything makes cmp compare unexported fields too, unless a type has an Equal method. It ignores only the caches of
// generated protobuf messages, which change when a message is encoded.
var Everything = cmp.Options{
	cmp.Exporter(func(reflect.Type) bool { return true }),
	cmp.FilterPath(isProtobufCache, cmp.Ignore()),
}

// isProtobufCache matches field and method names, so that the test kits do not depend on the protobuf module.
func isProtobufCache(path cmp.Path) bool {
	field, ok := path.Last().(cmp.StructField)
	if !ok || field.Name() != "state" && field.Name() != "sizeCache" {
		return false
	}
	_, generated := reflect.PointerTo(path.Index(-2).Type()).MethodByName("ProtoReflect")
	return generated
}
