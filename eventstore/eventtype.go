package eventstore

import (
	"fmt"
	"reflect"
	"slices"
	"sync/atomic"

	"github.com/daybook-go/daybook/eventstore/internal/codec"
	"github.com/daybook-go/daybook/internal/evolution/upcast"
	"github.com/daybook-go/daybook/internal/safetext"
)

// EventType ties a Go type to the name under which its values are stored. Make it with [TypeOf] and keep it in a
// package variable. It is immutable and safe for concurrent use.
type EventType[E any] struct {
	name    string
	codec   Codec
	changes *upcast.Declaration // nil without any; a pointer keeps EventType comparable
}

// AnyEventType is an [EventType] of any Go type, or the result of [Split] or [Retired]. No other type implements it.
type AnyEventType interface {
	// Name returns the wire name.
	Name() string
	register() *registration
}

// TypeOption changes how the values of an event type are stored and read; see [EncodedAs], [Upcast], [RenameField],
// [DropField] and [RenamedFrom].
type TypeOption func(*typeConfig)

type typeConfig struct{ upcast.Options }

// EncodedAs stores new events of the type by codec instead of [Msgpack]. Events that were stored by [Msgpack] or [JSON]
// before stay readable, as each stored event names its codec.
func EncodedAs(codec Codec) TypeOption { return func(c *typeConfig) { c.Codec = codec } }

// TypeOf gives the struct type E a wire name such as "account.deposited". The name is stored with every event, so it
// must not change when the Go type is renamed or moved. What is wrong with name or type is reported by [NewCatalog].
func TypeOf[E any](name string, opts ...TypeOption) EventType[E] {
	declared := upcast.Declared(append([]TypeOption{EncodedAs(Msgpack)}, opts...))
	t := EventType[E]{name: name, codec: declared.Codec}
	if len(declared.Former) > 0 || len(declared.Steps) > 0 {
		t.changes = &declared
	}
	return t
}

// Name returns the wire name.
func (t EventType[E]) Name() string { return t.name }

func (t EventType[E]) register() *registration {
	r := &registration{Type: upcast.Type{Name: t.name}, goType: reflect.TypeFor[E](), codec: t.codec, reader: &upcast.ReaderOf[E]{}}
	if t.changes != nil {
		r.Former, r.steps = slices.Compact(slices.Sorted(slices.Values(t.changes.Former))), t.changes.Steps
	}
	return r
}

// registration is an event type as a catalog keeps it.
type registration struct {
	upcast.Type
	goType reflect.Type // nil if retired
	codec  Codec
	reader upcast.Reader
	steps  []upcast.Step
	parts  []AnyEventType // nil unless split
	warned atomic.Bool    // a dropped field was logged
}

func (r *registration) storedNames() []string { return append([]string{r.Name}, r.Former...) }

// compile validates the type and builds its chain.
func (r *registration) compile() (err error) {
	named := fmt.Sprintf("event type %q (%s)", r.Name, r.goType)
	if r.goType == nil {
		named = fmt.Sprintf("Retired(%q)", r.Name)
	}
	if fault := safetext.TypeNameFault(r.Name); fault != "" {
		return fmt.Errorf("%s: the name %s: use a text like \"account.deposited\"", named, fault)
	}
	if r.goType == nil {
		return nil
	}
	for _, name := range r.Former {
		if name == "" || name == r.Name {
			return fmt.Errorf("%s: RenamedFrom(%q): pass the name that older events were stored under", named, name)
		}
	}
	if r.parts != nil && (r.Split == nil || len(r.parts) == 0 || slices.Contains(r.parts, nil)) {
		return fmt.Errorf("%s: Split needs a function and the TypeOf of each part: to skip the events, use Retired", named)
	}
	if !codec.TakesPointers(r.codec) && (r.goType.Kind() != reflect.Struct || r.goType.Name() == "") {
		remedy := "declare a named struct type for the event"
		if r.goType.Kind() == reflect.Pointer {
			remedy = "register the struct itself, not a pointer to it; a protobuf message needs EncodedAs(protobuf.Codec)"
		}
		return fmt.Errorf("%s: the Go type is not a named struct: %s", named, remedy)
	}
	if r.codec == nil || r.codec.ContentType() == "" {
		return fmt.Errorf("%s: the codec is nil or has no content type: leave out EncodedAs, or pass Msgpack or JSON", named)
	}
	if err := codec.CheckType(r.codec, r.goType); err != nil {
		return fmt.Errorf("%s: %w", named, err)
	}
	if r.Chain, err = upcast.NewChainWith(r.reader, r.goType, r.codec, r.steps, Msgpack, JSON, MsgpackJSONTags); err != nil {
		return fmt.Errorf("%s: %w", named, err)
	}
	return nil
}
