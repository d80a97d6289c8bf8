// Package codec implements the built-in codecs of package eventstore, whose documentation states the encoding rules.
//
// A codec inspects each Go type once and caches the result as a plan, which then drives encoding and decoding. The
// output is a stored format and must not change. The tests are in package eventstore.
package codec

import (
	"reflect"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/daybook-go/daybook/internal/base/roundtrip"
	"github.com/daybook-go/daybook/internal/evolution/upcast"
)

// maxDepth limits nesting in both encoding and decoding. Every value that can be written can therefore be read, a
// pointer cycle causes an error, and malicious input cannot exhaust the stack.
const maxDepth = 1000

// InvalidArgFunc builds the error for an invalid argument of Marshal or Unmarshal.
type InvalidArgFunc func(field string, v any, reason, remedy string) error

func NewMsgpack(invalid InvalidArgFunc) *Msgpack { return newMsgpack(dialectMsgpack, invalid) }

func newMsgpack(d dialect, invalid InvalidArgFunc) *Msgpack {
	variants := new([upcast.AsCommand + 1]upcast.FieldCodec)
	for use := range variants {
		variants[use] = &Msgpack{planner{dialect: d, use: upcast.Use(use), variants: variants, invalid: invalid}}
	}
	return variants[upcast.Plain].(*Msgpack)
}

func NewJSON(invalid InvalidArgFunc) *JSON {
	variants := new([upcast.AsCommand + 1]upcast.FieldCodec)
	for use := range variants {
		variants[use] = &JSON{planner{dialect: dialectJSON, use: upcast.Use(use), variants: variants, invalid: invalid}}
	}
	return variants[upcast.Plain].(*JSON)
}

// For implements upcast.Annotator.
func (p *planner) For(use upcast.Use) upcast.Codec { return p.variants[use] }

// codec returns the codec that p is part of.
func (p *planner) codec() upcast.FieldCodec { return p.variants[p.use] }

// planner builds and caches the plans of one codec.
type planner struct {
	dialect  dialect
	use      upcast.Use
	variants *[upcast.AsCommand + 1]upcast.FieldCodec // the codec for each use
	invalid  InvalidArgFunc
	plans    sync.Map // reflect.Type -> *planResult
	personal sync.Map // *plan -> *personalPlan
	// fastCache is a direct-mapped cache in front of plans, indexed by the type's address. Hashing the type would take
	// a fifth of the time of a small decode. A filled slot is not replaced, so readers never contend.
	fastCache [509]atomic.Pointer[planResult]
}

type planResult struct {
	typ  reflect.Type
	plan *plan
	err  error
}

// messageCodec is a codec for generated types that are used as pointers.
type messageCodec interface {
	CheckMessageType(reflect.Type) error
}

// TakesPointers reports whether the event types of c are pointers instead of structs.
func TakesPointers(c any) bool {
	_, ok := c.(messageCodec)
	return ok
}

// CheckType returns an error if c cannot store every value of t. It returns nil for a custom codec that cannot be
// checked.
func CheckType(c any, t reflect.Type) error {
	switch c := c.(type) {
	case messageCodec:
		return c.CheckMessageType(t)
	case upcast.FieldCodec:
		return c.CheckType(t)
	}
	return nil
}

// planOf returns the plan of t, and builds it on first use.
func (p *planner) planOf(t reflect.Type) (*plan, error) {
	slot := &p.fastCache[reflect.ValueOf(t).Pointer()%uintptr(len(p.fastCache))]
	cached := slot.Load()
	if cached != nil && cached.typ == t {
		return cached.plan, cached.err
	}
	result, ok := p.plans.Load(t)
	if !ok {
		plan, err := buildPlan(t, p.dialect, p.use)
		result, _ = p.plans.LoadOrStore(t, &planResult{t, plan, err})
	}
	found := result.(*planResult)
	if cached == nil {
		slot.Store(found)
	}
	return found.plan, found.err
}

// encodeSource returns the value to encode and its plan. It copies the value if the plan needs an addressable one.
func (p *planner) encodeSource(v any) (reflect.Value, *plan, error) {
	value := reflect.ValueOf(v)
	if value.Kind() == reflect.Pointer {
		value = value.Elem()
	}
	if !value.IsValid() {
		return value, nil, p.invalid("value", v, "is nil", "pass a value")
	}
	plan, err := p.planOf(value.Type())
	if err != nil {
		return value, nil, err
	}
	if plan.needsAddr && !value.CanAddr() {
		value = roundtrip.Copy(value)
	}
	return value, plan, nil
}

// decodeTarget zeroes the value that v points to, and returns it with its plan.
func (p *planner) decodeTarget(v any) (reflect.Value, *plan, error) {
	pointer := reflect.ValueOf(v)
	if pointer.Kind() != reflect.Pointer || pointer.IsNil() {
		return pointer, nil, p.invalid("target", v, "is not a pointer to a value", "pass the address of a variable")
	}
	value := pointer.Elem()
	plan, err := p.planOf(value.Type())
	if err != nil {
		return value, nil, err
	}
	value.SetZero()
	return value, plan, nil
}

// maxPath limits the length of the field path in an error message, since deeply nested values have long paths.
const maxPath = 256

// fieldError is an error in a field of a value. Each enclosing level prepends its step to path as the error is
// returned. The type's name is part of dead-letter fingerprints, so it must not change.
type fieldError struct {
	path   string
	reason string
	remedy string
	err    error
}

func (e *fieldError) Error() string {
	var text strings.Builder
	if e.path != "" {
		path := strings.TrimPrefix(e.path, ".")
		if len(path) > maxPath {
			path = path[:maxPath] + "…"
		}
		text.WriteString("field " + path + ": ")
	}
	text.WriteString(e.reason)
	if e.err != nil {
		text.WriteString(": " + e.err.Error())
	}
	if e.remedy != "" {
		text.WriteString(": " + e.remedy)
	}
	return text.String()
}

func (e *fieldError) Unwrap() error { return e.err }

// prependPath adds a step, such as ".Name" or "[3]", to the front of the field path of err.
func prependPath(step string, err error) error {
	if inner, ok := err.(*fieldError); ok {
		inner.path = step + inner.path
		return inner
	}
	return &fieldError{path: step, reason: "cannot be stored or read", err: err}
}
