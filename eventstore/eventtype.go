package eventstore

import (
	"fmt"
	"reflect"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/daybook-go/daybook/eventstore/internal/codec"
	"github.com/daybook-go/daybook/internal/base/safetext"
	"github.com/daybook-go/daybook/internal/command/tagging"
	"github.com/daybook-go/daybook/internal/evolution/upcast"
)

// EventType associates a Go type with the name under which its values are stored. Create it with [TypeOf]. It is
// immutable and safe for concurrent use.
type EventType[E any] struct {
	name    string
	codec   Codec
	changes *upcast.Declaration // nil without upcasters, former names or tags; a pointer keeps EventType comparable
}

// AnyEventType is an [EventType] of any Go type, or the result of [Split] or [Retired]. No other type implements it.
type AnyEventType interface {
	// Name returns the stored name.
	Name() string
	register() *registration
}

// TypeOption changes how the values of an event type are stored and read; see [EncodedAs], [Upcast], [RenameField],
// [DropField], [RenamedFrom], [Tagged] and [Claims].
type TypeOption func(*typeConfig)

type typeConfig struct{ upcast.Options }

// EncodedAs makes the type encode new events with codec instead of [Msgpack]. Earlier events that a built-in codec
// wrote remain readable, because each event stores its content type.
func EncodedAs(codec Codec) TypeOption { return func(c *typeConfig) { c.Codec = codec } }

// TypeOf declares the struct type E as an event type with a stored name, such as "account.deposited". The name, also
// called the wire name, is stored with every event, so keep it when you rename or move the Go type. [NewCatalog]
// validates the name and the type.
//
// A field that a later release adds needs a tag, which says what the earlier releases do without it:
//
//	Fee  int64  `oldcode:"wait"`   // they fail with ErrNewerVersion at an event that has a fee
//	Note string `oldcode:"ignore"` // they read the event without the note
func TypeOf[E any](name string, opts ...TypeOption) EventType[E] {
	declared := upcast.Declared(append([]TypeOption{EncodedAs(Msgpack)}, opts...))
	t := EventType[E]{name: name, codec: declared.Codec}
	if len(declared.Former) > 0 || len(declared.Steps) > 0 || len(declared.Tags) > 0 {
		t.changes = &declared
	}
	return t
}

// Name returns the stored name.
func (t EventType[E]) Name() string { return t.name }

func (t EventType[E]) register() *registration {
	r := &registration{Type: upcast.Type{Name: t.name}, goType: reflect.TypeFor[E](), codec: t.codec, reader: &upcast.ReaderOf[E]{}}
	if t.changes != nil {
		r.Former, r.steps = slices.Compact(slices.Sorted(slices.Values(t.changes.Former))), t.changes.Steps
		r.tags = t.changes.Tags
	}
	return r
}

// registration is a catalog's entry for one event type.
type registration struct {
	upcast.Type
	goType reflect.Type // nil if retired
	codec  Codec
	reader upcast.Reader
	steps  []upcast.Step
	tags   []tagging.Rule
	parts  []AnyEventType // nil unless split
	warned atomic.Bool    // whether checkDropped has logged
}

func (r *registration) storedNames() []string { return append([]string{r.Name}, r.Former...) }

// compile validates the type and builds its upcaster chain.
func (r *registration) compile() error {
	label := fmt.Sprintf("event type %q (%s)", r.Name, r.goType)
	if r.goType == nil {
		label = fmt.Sprintf("Retired(%q)", r.Name)
	}
	if problem := safetext.TypeNameFault(r.Name); problem != "" {
		return fmt.Errorf("%s: the name %s: use a name like \"account.deposited\"", label, problem)
	}
	if r.goType == nil {
		return nil
	}
	for _, name := range r.Former {
		if name == "" || name == r.Name {
			return fmt.Errorf("%s: RenamedFrom(%q): pass the name that older events were stored under", label, name)
		}
	}
	if r.parts != nil && (r.Split == nil || len(r.parts) == 0 || slices.Contains(r.parts, nil)) {
		return fmt.Errorf("%s: Split needs a function and the TypeOf of each part: to skip the events, use Retired", label)
	}
	if !codec.TakesPointers(r.codec) && (r.goType.Kind() != reflect.Struct || r.goType.Name() == "") {
		remedy := "declare a named struct type for the event"
		if r.goType.Kind() == reflect.Pointer {
			remedy = "register the struct itself, not a pointer to it; a protobuf message needs EncodedAs(protobuf.Codec)"
		}
		return fmt.Errorf("%s: the Go type is not a named struct: %s", label, remedy)
	}
	if r.codec == nil || r.codec.ContentType() == "" {
		return fmt.Errorf("%s: the codec is nil or has no content type: omit EncodedAs, or pass Msgpack or JSON", label)
	}
	if err := codec.CheckType(r.codec, r.goType); err != nil {
		return fmt.Errorf("%s: %w", label, err)
	}
	if c, ok := r.codec.(*codec.Msgpack); ok && r.parts == nil { // a split type is never written
		if hidden, _ := c.IgnoredJSONTags(r.goType); len(hidden) > 0 {
			return fmt.Errorf("%s: the fields %v are tagged `json:\"-\"`, but the default codec would write them to the log: "+
				"add `msgpack:\"-\"` to leave a field out, or its own name, as in `msgpack:\"%s\"`, to store it",
				label, hidden, hidden[0][strings.LastIndex(hidden[0], ".")+1:])
		}
	}
	chain, err := upcast.NewChainWith(r.reader, r.goType, r.codec, r.steps, Msgpack, JSON, MsgpackJSONTags)
	if err != nil {
		return fmt.Errorf("%s: %w", label, err)
	}
	r.SetChain(chain)
	return nil
}
