package replaycheck

import (
	"fmt"
	"math/big"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"
	"unsafe"

	"github.com/daybook-go/daybook/internal/base/roundtrip"
)

// A state beyond these limits is not compared.
const (
	maxParts = 100_000
	maxDepth = 200
)

// opaquePackages have types that hold locks, caches or handles, and no data of a state.
var opaquePackages = []string{"sync", "context", "log", "log/slog", "os", "reflect", "regexp", "strings", "testing", "text/template", "html/template"}

// Image is the content of a value at one moment, including unexported fields. It omits what does not change the value's
// meaning: addresses, capacities, nil versus empty, time zones, monotonic readings, functions, channels and locks.
// The zero Image equals every other.
type Image struct {
	complete bool
	leaves   []leaf
	// custom holds the parts whose type has a method Equal, by path. They are shallow copies.
	custom map[string]reflect.Value
}

// place locates a part of a value. path has map keys and indexes, and field omits them.
type place struct{ path, field string }

func (p place) element(key string) place { return place{p.path + "[" + key + "]", p.field + "[]"} }

type leaf struct {
	place
	text string
}

// Capture returns the image of a value. It calls no method of the application's types.
func Capture(value any) Image {
	w := walker{open: map[reference]bool{}, custom: map[string]reflect.Value{}}
	w.walk(place{}, reflect.ValueOf(value), 0)
	if w.tooLarge {
		return Image{}
	}
	return Image{complete: true, leaves: w.leaves, custom: w.custom}
}

// Equal reports whether no difference between the images is known.
func (i Image) Equal(other Image) bool { return len(compare(i, other)) == 0 }

type walker struct {
	leaves   []leaf
	custom   map[string]reflect.Value
	open     map[reference]bool // the references that lead to the current part, so that cycles end
	parts    int
	tooLarge bool
}

type reference struct {
	to  unsafe.Pointer
	typ reflect.Type
}

func (w *walker) add(at place, text string) { w.leaves = append(w.leaves, leaf{at, text}) }

func (w *walker) walk(at place, v reflect.Value, depth int) {
	w.parts++
	w.tooLarge = w.tooLarge || w.parts > maxParts || depth > maxDepth
	if w.tooLarge {
		return
	}
	if !v.IsValid() {
		w.add(at, "nil")
		return
	}
	if !v.CanAddr() {
		v = roundtrip.Copy(v)
	}
	if text, ok := textOf(v); ok {
		w.add(at, text)
		return
	}
	if v.Kind() == reflect.Pointer || v.Kind() == reflect.Map {
		ref := reference{v.UnsafePointer(), v.Type()}
		if w.open[ref] {
			w.add(at, "(cycle)")
			return
		}
		w.open[ref] = true
		defer delete(w.open, ref)
	}
	if v.MethodByName("Equal").IsValid() {
		w.custom[at.path] = roundtrip.Copy(v)
	}
	w.walkParts(at, v, depth+1)
}

func (w *walker) walkParts(at place, v reflect.Value, depth int) {
	switch v.Kind() {
	case reflect.Interface:
		w.add(at, "("+v.Elem().Type().String()+")")
		w.walk(at, v.Elem(), depth)
	case reflect.Pointer:
		w.walk(at, v.Elem(), depth)
	case reflect.Struct:
		w.walkFields(at, v, depth)
	case reflect.Slice, reflect.Array:
		for i := 0; i < v.Len() && !w.tooLarge; i++ {
			w.walkElement(at.element(strconv.Itoa(i)), v.Index(i), depth)
		}
	case reflect.Map:
		for entry := v.MapRange(); entry.Next() && !w.tooLarge; {
			w.walkElement(at.element(w.keyText(entry.Key(), depth)), entry.Value(), depth)
		}
	}
}

// walkElement also records an element without content, such as the member of a set.
func (w *walker) walkElement(at place, v reflect.Value, depth int) {
	before := len(w.leaves)
	w.walk(at, v, depth)
	if len(w.leaves) == before {
		w.add(at, "{}")
	}
}

func (w *walker) keyText(key reflect.Value, depth int) string {
	before := len(w.leaves)
	w.walk(place{path: "key"}, key, depth)
	var texts []string
	for _, l := range w.leaves[before:] {
		texts = append(texts, strings.TrimSpace(strings.TrimPrefix(l.path, "key")+" "+l.text))
	}
	w.leaves = w.leaves[:before]
	slices.Sort(texts) // a key can point to a map
	return strings.Join(texts, ", ")
}

func (w *walker) walkFields(at place, v reflect.Value, depth int) {
	t := v.Type()
	if slices.Contains(opaquePackages, t.PkgPath()) {
		return
	}
	lazy := fillsLazily(t)
	for i := range t.NumField() {
		f := t.Field(i)
		if lazy && !f.IsExported() {
			continue
		}
		readable := reflect.NewAt(f.Type, unsafe.Pointer(v.Field(i).UnsafeAddr())).Elem()
		w.walk(place{at.path + "." + f.Name, at.field + "." + f.Name}, readable, depth)
	}
}

// fillsLazily reports whether reading a struct can change its unexported fields. That holds for a generated protobuf
// message, and for a struct with a sync.Once.
func fillsLazily(t reflect.Type) bool {
	for f := range t.Fields() {
		if f.Type.PkgPath() == "sync" && f.Type.Name() == "Once" || strings.HasPrefix(f.Type.PkgPath(), "google.golang.org/protobuf/internal/") {
			return true
		}
	}
	return false
}

// textOf returns the text of an addressable value, unless the value must be taken apart.
func textOf(v reflect.Value) (string, bool) {
	switch known := v.Addr().Interface().(type) {
	case *time.Time:
		return known.UTC().Format(time.RFC3339Nano), true
	case *time.Location, *big.Int, *big.Rat, *strings.Builder:
		return fmt.Sprint(known), true
	case *big.Float:
		return known.Text('g', -1), true
	}
	switch kind := v.Kind(); {
	case kind == reflect.Struct && v.CanConvert(reflect.TypeFor[time.Time]()):
		return textOf(roundtrip.Copy(v.Convert(reflect.TypeFor[time.Time]())))
	case kind == reflect.String:
		return strconv.Quote(v.String()), true
	case kind == reflect.Bool:
		return strconv.FormatBool(v.Bool()), true
	case v.CanInt():
		return strconv.FormatInt(v.Int(), 10), true
	case v.CanUint():
		return strconv.FormatUint(v.Uint(), 10), true
	case v.CanFloat():
		return fmt.Sprint(v.Float()), true
	case v.CanComplex():
		return fmt.Sprint(v.Complex()), true
	case (kind == reflect.Slice || kind == reflect.Array) && v.Type().Elem().Kind() == reflect.Uint8:
		return strconv.Quote(string(v.Bytes())), true
	case kind == reflect.Pointer || kind == reflect.Interface:
		return "nil", v.IsNil()
	}
	return "", false
}
