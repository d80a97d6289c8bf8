package commandhttp

import (
	"bytes"
	"encoding/json"
	"reflect"
	"slices"
	"strconv"
	"unicode"
	"unicode/utf16"

	"github.com/daybook-go/daybook/internal/safetext"
)

// An event can store any string, but a view cannot store NUL or invalid UTF-8. Such text is refused before the append,
// because afterwards it blocks the view's key.

func notText(field string) *Problem {
	return &Problem{
		Kind: kindSyntax, Field: Shorten(field), Detail: "it has a NUL character or is not valid Unicode", Remedy: "remove the character, or encode binary data as base64",
	}
}

// checkEscapes refuses a JSON body with an escaped NUL, or with half a surrogate pair, which decoders replace with U+FFFD.
func checkEscapes(body []byte) error {
	for at := 0; ; {
		next := bytes.IndexByte(body[min(at, len(body)):], '\\')
		if next < 0 {
			return nil
		}
		at += next
		r := escapeAt(body, at)
		switch {
		case r == 0, utf16.IsSurrogate(r) && utf16.DecodeRune(r, escapeAt(body, at+6)) == unicode.ReplacementChar:
			return notText(memberAt(body, at))
		case utf16.IsSurrogate(r):
			at += 12
		default:
			at += 2
		}
	}
}

// escapeAt returns the code unit of a \uXXXX escape at an offset, or -1.
func escapeAt(body []byte, at int) rune {
	if at+6 > len(body) || body[at] != '\\' || body[at+1] != 'u' {
		return -1
	}
	unit, err := strconv.ParseUint(string(body[at+2:at+6]), 16, 16)
	if err != nil {
		return -1
	}
	return rune(unit)
}

// memberAt names the member of the outermost object that contains an offset. It returns "" if body is no object.
func memberAt(body []byte, at int) string {
	d := json.NewDecoder(bytes.NewReader(body))
	if first, err := d.Token(); err != nil || first != json.Delim('{') {
		return ""
	}
	for {
		token, _ := d.Token()
		name, ok := token.(string)
		if !ok || d.Decode(new(json.RawMessage)) != nil || d.InputOffset() > int64(at) {
			return name
		}
	}
}

// invalidField reports a query parameter or a header that is not text, or nil.
func invalidField(fields map[string][]string) *Problem {
	for name, values := range fields {
		if !safetext.Valid(name) || slices.ContainsFunc(values, func(v string) bool { return !safetext.Valid(v) }) {
			return notText(name)
		}
	}
	return nil
}

// maxDepth ends the search of a value that refers to itself.
const maxDepth = 12

// hasInvalidText reports whether a string in the exported parts of v cannot be stored as text.
func hasInvalidText(v reflect.Value, depth int) bool {
	if depth > maxDepth {
		return false
	}
	switch v.Kind() {
	case reflect.String:
		return !safetext.Valid(v.String())
	case reflect.Pointer, reflect.Interface:
		return hasInvalidText(v.Elem(), depth+1)
	case reflect.Struct:
		for field, value := range v.Fields() {
			if (field.IsExported() || field.Anonymous) && hasInvalidText(value, depth+1) {
				return true
			}
		}
	case reflect.Slice, reflect.Array, reflect.Map:
		for key, value := range v.Seq2() {
			if hasInvalidText(key, depth+1) || hasInvalidText(value, depth+1) {
				return true
			}
		}
	}
	return false
}
