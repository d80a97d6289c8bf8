package upcast

import (
	"fmt"
	"reflect"
	"strings"
)

// Codec has the methods of eventstore.Codec.
type Codec interface {
	ContentType() string
	Marshal(v any) ([]byte, error)
	Unmarshal(data []byte, v any) error
}

// TypeChecker is implemented by a [Codec] that knows which types it can store.
type TypeChecker interface {
	// CheckType returns an error unless the codec can store every value of t.
	CheckType(t reflect.Type) error
}

// FieldCodec is a codec that stores struct fields by name, so it can rename them and report unknown ones.
type FieldCodec interface {
	Codec
	TypeChecker
	// Fields returns the struct type that t is or contains, and its fields by stored name. It looks through pointers,
	// slices, arrays and map values. owner is nil if there is no such struct or if the struct marshals itself.
	Fields(t reflect.Type) (owner reflect.Type, fields map[string]Field)
	// UnmarshalFields is like Unmarshal, but applies renames. If report is set, it returns the stored fields that v
	// lacks and that renames does not list.
	UnmarshalFields(data []byte, v any, renames Renames, report bool) ([]Dropped, error)
}

// Field is a stored field of a Go struct.
type Field struct {
	Name  string // the name that the codec writes
	Index []int  // as for reflect.Type.FieldByIndex
	Omit  bool   // an empty value is not stored
}

// Renames maps a struct type and a stored field name to the index of the Go field that receives the value. A nil index
// drops the value.
type Renames map[reflect.Type]map[string][]int

// Dropped is a stored field whose value is lost in decoding: the Go type lacks the field, and no step renames or drops
// it.
type Dropped struct {
	// Path joins the stored field names from the root with dots.
	Path string
	// Zero is set if every dropped value was nil, false, zero or empty.
	Zero bool
	// Needed is set if the payload says that old code must not ignore the field.
	Needed bool
	// Hidden is the number of bytes at the end of Path that may be user data. When a stored map is read as a struct,
	// its keys appear in place of field names.
	Hidden int
}

// String returns the path in a form that is safe to log.
func (d Dropped) String() string {
	return d.Path[:len(d.Path)-d.Hidden] + strings.Repeat("*", min(d.Hidden, 1))
}

// reportingCodec reports unknown fields, but cannot rename.
type reportingCodec interface {
	UnmarshalReport(data []byte, v any) ([]Dropped, error)
}

// Unmarshal decodes a stored payload into v, and applies renames. If report is set, it returns the stored fields that v
// lacks. Only a [FieldCodec] supports renames, and a codec that the application wrote reports no fields.
func Unmarshal(codec Codec, data []byte, v any, renames Renames, report bool) ([]Dropped, error) {
	if c, ok := codec.(FieldCodec); ok {
		return c.UnmarshalFields(data, v, renames, report)
	}
	if len(renames) > 0 {
		return nil, fmt.Errorf("the codec of %s cannot rename or drop fields: use Upcast", codec.ContentType())
	}
	if c, ok := codec.(reportingCodec); ok && report {
		return c.UnmarshalReport(data, v)
	}
	return nil, codec.Unmarshal(data, v)
}

func checkType(codec Codec, t reflect.Type) error {
	if c, ok := codec.(TypeChecker); ok {
		return c.CheckType(t)
	}
	return nil
}
