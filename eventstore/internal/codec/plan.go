package codec

import (
	"errors"
	"fmt"
	"math/big"
	"reflect"
	"slices"
	"time"

	"github.com/daybook-go/daybook/internal/evolution/upcast"
)

// dialect selects the encoding and the struct tags that a codec uses.
type dialect uint8

const (
	dialectMsgpack dialect = iota
	dialectJSON
	dialectJSONTags // MessagePack, with fields selected and named by json tags
)

// shape selects how a type is encoded. The scalar shapes come first, and code relies on their order.
type shape uint8

const (
	shapeBool shape = iota
	shapeInt
	shapeUint
	shapeFloat32
	shapeFloat64
	shapeString
	shapeBytes     // slice of bytes
	shapeByteArray // array of bytes
	shapeTime
	shapeMarshaler // has marshal methods
	shapeWrapper   // struct that only embeds a type with marshal methods
	shapePointer
	shapeSlice
	shapeArray
	shapeMap
	shapeStruct
)

// plan describes how the values of one Go type are encoded. It is built once per type and codec, and is read-only
// afterwards. The plans of recursive types form cycles.
type plan struct {
	typ       reflect.Type
	shape     shape
	bits      int // integer size, for shapeInt and shapeUint
	key       *plan
	elem      *plan // element of a pointer, slice, array or map, or the embedded field of shapeWrapper
	marshaler marshalerInfo

	fields []fieldPlan
	byName map[string]int // stored name or alias -> index in fields

	keepsZone bool // the time is stored with its zone
	hasNew    bool // the type contains a field with the tag oldcode
	hasWait   bool // the type contains a field that is tagged oldcode:"wait"
	hasTime   bool // the type contains a time.Time
	needsAddr bool // encoding needs an addressable value, for a pointer receiver or a byte array
}

type fieldPlan struct {
	name      string // stored name
	goName    string
	index     []int
	header    []byte // name, encoded as a MessagePack string
	omitEmpty bool
	oldCode   upcast.OldCode
	exactCase bool // JSON does not read the field from a name in another case
	plan      *plan
}

var (
	timeType     = reflect.TypeFor[time.Time]()
	bigFloatType = reflect.TypeFor[big.Float]()
)

// planBuilder builds the plans for one type, and collects all reasons why the type cannot be stored.
type planBuilder struct {
	dialect dialect
	plans   map[reflect.Type]*plan
	order   []*plan
	paths   map[*plan]string // the first field path at which each plan was found
	errs    []error
}

func buildPlan(t reflect.Type, d dialect, use upcast.Use) (*plan, error) {
	b := &planBuilder{dialect: d, plans: map[reflect.Type]*plan{}, paths: map[*plan]string{}}
	root := b.plan(t, "")
	b.checkMapValues()
	if len(b.errs) > 0 {
		return nil, fmt.Errorf("type %s cannot be stored: %w", t, errors.Join(b.errs...))
	}
	for _, p := range b.order {
		p.keepsZone = p.shape == shapeTime && use == upcast.AsCommand
		p.hasNew = p.reaches(func(q *plan) bool {
			return slices.ContainsFunc(q.fields, func(f fieldPlan) bool { return f.oldCode != "" })
		}, map[*plan]bool{})
		p.hasWait = p.reaches(func(q *plan) bool {
			return slices.ContainsFunc(q.fields, func(f fieldPlan) bool { return f.oldCode == upcast.Wait })
		}, map[*plan]bool{})
		p.hasTime = p.reaches(func(q *plan) bool { return q.shape == shapeTime }, map[*plan]bool{})
		p.needsAddr = p.reaches(func(q *plan) bool {
			return q.shape == shapeMarshaler && q.marshaler.pointerReceiver || q.shape == shapeByteArray
		}, map[*plan]bool{})
	}
	return root, nil
}

// reaches reports whether match returns true for p or any plan nested in it.
func (p *plan) reaches(match func(*plan) bool, seen map[*plan]bool) bool {
	if p == nil || seen[p] {
		return false
	}
	seen[p] = true
	if match(p) || p.key.reaches(match, seen) || p.elem.reaches(match, seen) {
		return true
	}
	for _, f := range p.fields {
		if f.plan.reaches(match, seen) {
			return true
		}
	}
	return false
}

func (b *planBuilder) refuse(path, reason, remedy string) {
	b.errs = append(b.errs, &fieldError{path: path, reason: reason, remedy: remedy})
}

// plan returns the plan of t, which is found at the field path path. It returns a plan even for an unsupported type, so
// that one pass finds all errors.
func (b *planBuilder) plan(t reflect.Type, path string) *plan {
	if p, ok := b.plans[t]; ok {
		return p
	}
	p := &plan{typ: t}
	b.plans[t], b.paths[p] = p, path
	b.order = append(b.order, p)
	switch t {
	case timeType:
		p.shape = shapeTime
		return p
	case bigFloatType:
		b.refuse(path, "big.Float loses digits in its own text form", "use big.Rat, a decimal type, or text")
		return p
	}
	if b.planMarshaler(p, path) {
		return p
	}
	switch t.Kind() {
	case reflect.Bool:
		p.shape = shapeBool
	case reflect.Int, reflect.Int8, reflect.Int16, reflect.Int32, reflect.Int64:
		p.shape, p.bits = shapeInt, t.Bits()
	case reflect.Uint, reflect.Uint8, reflect.Uint16, reflect.Uint32, reflect.Uint64:
		p.shape, p.bits = shapeUint, t.Bits()
	case reflect.Float32:
		p.shape = shapeFloat32
	case reflect.Float64:
		p.shape = shapeFloat64
	case reflect.String:
		p.shape = shapeString
	case reflect.Pointer:
		b.planPointer(p, path)
	case reflect.Slice:
		p.shape, p.elem = shapeSlice, b.plan(t.Elem(), path+"[]")
		if p.elem.shape == shapeUint && p.elem.bits == 8 {
			p.shape = shapeBytes
		}
	case reflect.Array:
		p.shape, p.elem = shapeArray, b.plan(t.Elem(), path+"[]")
		if b.dialect != dialectJSON && p.elem.shape == shapeUint && p.elem.bits == 8 {
			p.shape = shapeByteArray
		}
	case reflect.Map:
		b.planMap(p, path)
	case reflect.Struct:
		b.planStruct(p, path)
	case reflect.Interface:
		b.refuse(path, fmt.Sprintf("has the interface type %s, whose concrete type would not be stored", t),
			"use a concrete type, or a struct with one pointer field for each alternative")
	default:
		b.refuse(path, fmt.Sprintf("has type %s, which cannot be encoded", t), "remove the field, or tag it \"-\"")
	}
	return p
}

func (b *planBuilder) planPointer(p *plan, path string) {
	p.shape = shapePointer
	switch elem := p.typ.Elem(); elem.Kind() {
	case reflect.Pointer, reflect.Slice, reflect.Map:
		b.refuse(path, fmt.Sprintf("has type %s, so a pointer to nil could not be distinguished from nil", p.typ),
			fmt.Sprintf("use %s", elem))
	default:
		p.elem = b.plan(elem, path)
	}
}

func (b *planBuilder) planMap(p *plan, path string) {
	p.shape = shapeMap
	p.key, p.elem = b.plan(p.typ.Key(), path+"[key]"), b.plan(p.typ.Elem(), path+"[]")
	key := p.typ.Key()
	switch {
	case p.key.shape == shapeInt, p.key.shape == shapeUint, p.key.shape == shapeString:
	case p.key.shape == shapeMarshaler && !p.key.marshaler.pointerReceiver && p.key.marshaler.kind.canBeMapKey() && key.Kind() != reflect.Pointer:
		// encoding/json writes a string key as it is, but reads it through UnmarshalText.
		if b.dialect == dialectJSON && (key.Kind() == reflect.String || !p.key.marshaler.hasText) {
			b.refuse(path, fmt.Sprintf("has map keys of type %s, which JSON writes and reads differently", key), "use plain strings as keys")
		}
	default:
		b.refuse(path, fmt.Sprintf("has map keys of type %s", key),
			"use strings, integers, or a type whose MarshalText has a value receiver; for times, use a Unix timestamp")
	}
}

// checkMapValues rejects map values whose marshal method has a pointer receiver. Map values are not addressable, so the
// method would be ignored and the value stored empty. It must run after all plans are complete.
func (b *planBuilder) checkMapValues() {
	for _, p := range b.order {
		if p.shape != shapeMap {
			continue
		}
		if found := findPointerReceiver(p.elem); found != nil {
			b.refuse(b.paths[p], fmt.Sprintf("has map values that hold a %s, whose marshal method has a pointer receiver and cannot be called on a map value", found.typ),
				fmt.Sprintf("use map values of type *%s", p.elem.typ))
		}
	}
}

// findPointerReceiver returns the first type within p whose marshal method has a pointer receiver, or nil. It does not
// follow pointers or slices, whose elements are addressable.
func findPointerReceiver(p *plan) *plan {
	switch p.shape {
	case shapeMarshaler:
		if p.marshaler.pointerReceiver {
			return p
		}
	case shapeArray, shapeWrapper:
		return findPointerReceiver(p.elem)
	case shapeStruct:
		for _, f := range p.fields {
			if found := findPointerReceiver(f.plan); found != nil {
				return found
			}
		}
	}
	return nil
}
