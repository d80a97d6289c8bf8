package eventstore

import "github.com/daybook-go/daybook/internal/evolution/upcast"

// Upcast declares that fn converts payloads of schema version from to the next version. Stored events never change; fn
// runs whenever one is read, so it must be pure and safe for concurrent use. Its error or panic is a [*DecodeError].
//
// A type starts at version 1. Its current version, which new events get, is one more than the highest from of its
// steps: Upcast, [RenameField] and [DropField]. Steps may be listed in any order, but no version may be left out.
//
// Old is a copy of the struct as it was stored. New is the Old of the next Upcast, or the current type for the last.
func Upcast[Old, New any](from int, fn func(Old) (New, error)) TypeOption {
	return withStep(upcast.Func(from, fn))
}

// RenameField declares that the field stored at path up to schema version from is now called to. See [Upcast] for
// versions.
//
// A path joins stored field names with dots and passes through pointers, slices, arrays and map values, as in
// "Lines.Price". Write `\.` for a dot inside a name. The step applies wherever the payload uses the Go struct that holds
// the field. The field steps of one version apply together, and before that version's Upcast. They need a built-in codec.
//
// Older code cannot read the new version. To rename only the Go field, keep the stored name with a tag instead:
// `msgpack:"Amount"`.
func RenameField(from int, path, to string) TypeOption {
	return withStep(upcast.Step{Kind: upcast.Rename, From: from, Path: path, To: to})
}

// DropField declares that the field stored at path up to schema version from is no longer read. A later field of the
// same name does not receive the old values. See [RenameField] for paths. With a codec that is not built in, the step
// only records that the loss is intended.
func DropField(from int, path string) TypeOption {
	return withStep(upcast.Step{Kind: upcast.Drop, From: from, Path: path})
}

func withStep(s upcast.Step) TypeOption {
	return func(c *typeConfig) { c.Steps = append(c.Steps, s) }
}

// RenamedFrom declares earlier wire names of the type. Events stored under them are read as this type. All names share
// one sequence of schema versions, so keep the type's steps.
func RenamedFrom(names ...string) TypeOption {
	return func(c *typeConfig) { c.Former = append(c.Former, names...) }
}

// Split declares that each stored event of the type old is read as the events that fn returns, which may be none. Pass
// the result to [NewCatalog] in place of old, together with the parts. The type can no longer be appended.
//
// The steps of old run before fn, and the rules of [Upcast] apply to fn. It returns values of the parts' Go types. A
// value of a part's current type is used as it is; a value of a type that one of the part's upcasters takes is upcast.
// Each Upcast of a part therefore needs an input type of its own. A part may itself be split or retired later.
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

// Retired declares that events stored under name are skipped, in every schema version. They still count in their
// stream's version. Retire each former name of the type too, and never use the names again.
func Retired(name string) AnyEventType { return retiredType(name) }

type retiredType string

func (t retiredType) Name() string { return string(t) }

func (t retiredType) register() *registration {
	return &registration{Type: upcast.Type{Name: string(t)}}
}
