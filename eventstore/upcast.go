package eventstore

import "github.com/daybook-go/daybook/internal/evolution/upcast"

// Upcast declares that fn converts payloads from schema version from to the next version. Stored events never change,
// so fn runs on every read of an old event. It must be pure and safe for concurrent use. If it fails or panics,
// decoding returns a [*DecodeError].
//
// A type starts at version 1. Each Upcast, [RenameField] and [DropField] is a step from one version to the next. New
// events get the version after the last step. Steps may be listed in any order, but must not skip a version.
//
// Old is a copy of the struct as it was stored. New is the Old of the next Upcast, or the current type if there is
// none.
func Upcast[Old, New any](from int, fn func(Old) (New, error)) TypeOption {
	return withStep(upcast.Func(from, fn))
}

// RenameField declares that a field was renamed after schema version from. The field was stored at path, and its new
// name is to. See [Upcast] for how versions are numbered.
//
// A path joins stored field names with dots, as in "Lines.Price". It passes through pointers, slices, arrays and map
// values. Write `\.` for a dot inside a name. The rename applies wherever the payload uses the Go struct that holds the
// field. All renames and drops of one version apply together, before that version's Upcast. RenameField requires a
// built-in codec.
//
// Older code cannot read the new version. To rename only the Go field, keep the stored name with a tag instead, such as
// `msgpack:"Amount"`.
func RenameField(from int, path, to string) TypeOption {
	return withStep(upcast.Step{Kind: upcast.Rename, From: from, Path: path, To: to})
}

// DropField declares that the field stored at path was removed after schema version from. If a field with the same name
// is added later, it does not receive the old values. See [RenameField] for paths. With a custom codec, DropField only
// records that the loss is intended.
func DropField(from int, path string) TypeOption {
	return withStep(upcast.Step{Kind: upcast.Drop, From: from, Path: path})
}

func withStep(s upcast.Step) TypeOption {
	return func(c *typeConfig) { c.Steps = append(c.Steps, s) }
}

// RenamedFrom declares former stored names of the type. Events stored under those names are read as this type. Schema
// versions continue across a rename, so keep the type's upcasters.
func RenamedFrom(names ...string) TypeOption {
	return func(c *typeConfig) { c.Former = append(c.Former, names...) }
}

// Split declares that each stored event of type old is read as the zero or more events that fn returns. Pass the result
// to [NewCatalog] instead of old, together with the types in parts. Events of type old can no longer be appended.
//
// The upcasters of old run before fn, and the rules of [Upcast] apply to fn. Each value that fn returns must have
// either the current Go type of a part, or the input type of one of that part's upcasters. In the second case the value
// is upcast, so each Upcast of a part needs a distinct input type. A part may itself be split or retired later.
func Split[E any](old EventType[E], fn func(E) ([]any, error), parts ...AnyEventType) AnyEventType {
	return &splitType[E]{old, fn, append([]AnyEventType{}, parts...)}
}

type splitType[E any] struct {
	EventType[E]
	fn    func(E) ([]any, error)
	parts []AnyEventType
}

func (t *splitType[E]) register() *registration {
	r := t.EventType.register()
	r.parts = t.parts
	if t.fn != nil {
		r.Split = func(v any) ([]any, error) { return t.fn(v.(E)) }
	}
	return r
}

// Retired declares that events stored under name are skipped, whatever their schema version. They still count toward
// their stream's version. Retire each former name of the type too, and never reuse these names.
func Retired(name string) AnyEventType { return retiredType(name) }

type retiredType string

func (t retiredType) Name() string { return string(t) }

func (t retiredType) register() *registration {
	return &registration{Type: upcast.Type{Name: string(t)}}
}
