package wire

import (
	"math"
	"reflect"
	"time"

	"github.com/daybook-go/daybook/internal/base/roundtrip"
)

// Most values are stable: the table returns them as they are. Recognizing that is far cheaper than encoding and decoding
// them. A small document that is stable needs no DocNodes either, because it is quicker to check and copy all of it after
// each event than to remember its parts.

const (
	// smallDocument limits the bytes of text in a small document. Each element and pointer counts as elementCost bytes, so
	// it has no large list or map.
	smallDocument = 4096
	elementCost   = smallDocument / largeLength
)

// IsSmallAndStable reports whether [Codec.NormalizeDocument] only copies v, and needs no [DocNode] for it.
func (w *Codec) IsSmallAndStable(v reflect.Value) bool {
	budget := smallDocument
	return w.document().isStable(v, &budget)
}

// isStable reports whether JSON and jsonb are certain to keep v as it is. It subtracts the size of v from budget, and gives up
// if that does not suffice.
func (p *docPlan) isStable(v reflect.Value, budget *int) bool {
	switch {
	case p.verbatim && v.Kind() == reflect.String:
		*budget -= v.Len()
		return *budget >= 0 && CheckText(v.String()) == nil
	case p.verbatim, p.typ == uuidType:
		return true
	case p.typ == timeType:
		t, _ := reflect.TypeAssert[time.Time](v)
		const year0, year10000 = -62_167_219_200, 253_402_300_800 // JSON has the years in between
		return t == t.UTC() && year0 <= t.Unix() && t.Unix() < year10000
	case !p.plain:
		return false
	}
	switch v.Kind() {
	case reflect.Float32, reflect.Float64:
		f := v.Float()
		return !math.IsNaN(f) && !math.IsInf(f, 0) && (f != 0 || !math.Signbit(f))
	case reflect.Struct:
		for i, field := range p.parts {
			if !field.isStable(v.Field(i), budget) {
				return false
			}
		}
		return true
	case reflect.Pointer:
		*budget -= elementCost
		return v.IsNil() || *budget >= 0 && p.parts[0].isStable(v.Elem(), budget)
	case reflect.Slice, reflect.Map:
		*budget -= elementCost * v.Len()
		return v.IsNil() || *budget >= 0 && !p.normalizesWhole(v) && p.parts[0].areStable(v, budget)
	}
	return false
}

// areStable is isStable for the elements and keys of a slice or a map.
func (p *docPlan) areStable(v reflect.Value, budget *int) bool {
	if v.Kind() == reflect.Slice {
		for i := range v.Len() {
			if !p.isStable(v.Index(i), budget) {
				return false
			}
		}
		return true
	}
	key, elem := reflect.New(v.Type().Key()).Elem(), reflect.New(p.typ).Elem()
	for entry := v.MapRange(); entry.Next(); {
		key.SetIterKey(entry)
		elem.SetIterValue(entry)
		if key.Kind() == reflect.String {
			if *budget -= key.Len(); *budget < 0 || CheckText(key.String()) != nil {
				return false
			}
		}
		if !p.isStable(elem, budget) {
			return false
		}
	}
	return true
}

// detach gives the stable value v memory of its own, because it may share some with an event, another row or itself.
func (p *docPlan) detach(v reflect.Value) {
	switch {
	case p.assignable:
	case v.Kind() == reflect.Struct:
		for i, field := range p.parts {
			field.detach(v.Field(i))
		}
	case !v.IsNil():
		v.Set(Detached(v))
		p.parts[0].detachElements(v)
	}
}

func (p *docPlan) detachElements(v reflect.Value) {
	switch {
	case p.assignable:
	case v.Kind() == reflect.Pointer:
		p.detach(v.Elem())
	case v.Kind() == reflect.Slice:
		for i := range v.Len() {
			p.detach(v.Index(i))
		}
	default:
		for key, elem := range v.Seq2() {
			elem = roundtrip.Copy(elem)
			p.detach(elem)
			v.SetMapIndex(key, elem)
		}
	}
}
