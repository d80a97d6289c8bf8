// Package codec implements eventstore.Msgpack and eventstore.JSON, whose documentation states the rules. The bytes are
// a stored format. The tests are in package eventstore.
package codec

import (
	"reflect"
	"strings"
	"sync"
	"sync/atomic"
)

// maxDepth bounds how deep values may be nested, in both directions: what can be written can be read, a cycle of
// pointers ends in an error, and hostile bytes cannot exhaust the stack.
const maxDepth = 1000

// Invalid builds the error for an unusable argument of Marshal or Unmarshal.
type Invalid func(field string, v any, reason, remedy string) error

// NewMsgpack returns the MessagePack codec.
func NewMsgpack(invalid Invalid) *Msgpack {
	return &Msgpack{planner{dialect: dialectMsgpack, invalid: invalid}}
}

// NewJSON returns the JSON codec.
func NewJSON(invalid Invalid) *JSON { return &JSON{planner{dialect: dialectJSON, invalid: invalid}} }

// planner makes and keeps the plans of one codec.
type planner struct {
	dialect  dialect
	invalid  Invalid
	plans    sync.Map // reflect.Type -> *planned
	personal sync.Map // *plan -> *personalPlan
	// first is a direct-mapped cache of plans by the type's address. Hashing the type would take a fifth of the time of
	// a small decode. The first type keeps its slot, so that readers never contend.
	first [509]atomic.Pointer[planned]
}

type planned struct {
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

// CheckType reports whether c can store every value of t. It returns nil for a user's own codec.
func CheckType(c any, t reflect.Type) (err error) {
	if m, ok := c.(messageCodec); ok {
		return m.CheckMessageType(t)
	}
	if p, ok := c.(interface {
		planOf(reflect.Type) (*plan, error)
	}); ok {
		_, err = p.planOf(t)
	}
	return err
}

func (p *planner) planOf(t reflect.Type) (*plan, error) {
	slot := &p.first[reflect.ValueOf(t).Pointer()%uintptr(len(p.first))]
	cached := slot.Load()
	if cached != nil && cached.typ == t {
		return cached.plan, cached.err
	}
	known, ok := p.plans.Load(t)
	if !ok {
		plan, err := buildPlan(t, p.dialect)
		known, _ = p.plans.LoadOrStore(t, &planned{t, plan, err})
	}
	found := known.(*planned)
	if cached == nil {
		slot.Store(found)
	}
	return found.plan, found.err
}

// source returns the value to encode and its plan.
func (p *planner) source(v any) (reflect.Value, *plan, error) {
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
	if plan.addressed && !value.CanAddr() {
		copied := reflect.New(value.Type()).Elem()
		copied.Set(value)
		value = copied
	}
	return value, plan, nil
}

// target returns the value to decode into, set to zero, and its plan.
func (p *planner) target(v any) (reflect.Value, *plan, error) {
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

// maxPath bounds the path in an error's text, which is long where values are nested deep.
const maxPath = 256

// fieldError is an error at a place inside a value. The path grows from the inside out while the error is returned.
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

// at puts a step in front of the path of err: ".Name" or "[3]".
func at(step string, err error) error {
	if inner, ok := err.(*fieldError); ok {
		inner.path = step + inner.path
		return inner
	}
	return &fieldError{path: step, reason: "cannot be stored or read", err: err}
}
