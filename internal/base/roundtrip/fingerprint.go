package roundtrip

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"reflect"
	"strings"
)

// Fingerprint returns a hash, as 32 hexadecimal digits, of everything that determines a snapshot's encoding: the state
// type, the codec's content type and the policy's revision. A repository reads only snapshots with its own fingerprint.
//
// The hash covers the names, types and tags of the state's fields, recursively. A type that marshals itself, such as
// time.Time, contributes only its name.
func Fingerprint(state reflect.Type, contentType string, revision int) string {
	var b strings.Builder
	fmt.Fprintf(&b, "%s\n%d\n", contentType, revision)
	writeShape(&b, state, map[reflect.Type]bool{})
	sum := sha256.Sum256([]byte(b.String()))
	return hex.EncodeToString(sum[:16])
}

// writeShape writes a description of t to b. It expands each type only once, so recursive types terminate. The output
// must not change, because its hash is stored with every snapshot.
func writeShape(b *strings.Builder, t reflect.Type, seen map[reflect.Type]bool) {
	b.WriteString(t.String())
	if seen[t] || marshalsItself(t) {
		return
	}
	seen[t] = true
	switch t.Kind() {
	case reflect.Struct:
		b.WriteByte('{')
		for f := range t.Fields() {
			if !f.IsExported() && !f.Anonymous { // codecs see only exported fields, including promoted ones
				continue
			}
			fmt.Fprintf(b, "%s %q ", f.Name, f.Tag)
			writeShape(b, f.Type, seen)
			b.WriteByte(';')
		}
		b.WriteByte('}')
	case reflect.Map:
		b.WriteByte('[')
		writeShape(b, t.Key(), seen)
		b.WriteByte(']')
		writeShape(b, t.Elem(), seen)
	case reflect.Slice, reflect.Array, reflect.Pointer:
		b.WriteByte('*')
		writeShape(b, t.Elem(), seen)
	default:
		b.WriteByte(':')
		b.WriteString(t.Kind().String())
	}
}

// marshalsItself reports whether t has an encoding method. Changing the set of methods changes stored fingerprints.
func marshalsItself(t reflect.Type) bool {
	return t.Name() != "" && Has(t, WriteMsgpack|MarshalJSON)
}
