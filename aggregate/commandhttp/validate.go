package commandhttp

import (
	"bytes"
	"encoding/json"
	"net/http"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf16"

	"github.com/daybook-go/daybook/internal/safetext"
)

// An event can store any string, but a view cannot store NUL or invalid UTF-8. The API rejects such text before the
// append, because afterwards the event would block the view's key.

func invalidTextProblem(field string) *Problem {
	return &Problem{
		Kind: kindSyntax, Field: Shorten(field), Detail: "the text has a NUL character or is not valid Unicode", Remedy: "remove the character, or encode binary data as base64",
	}
}

// checkEscapes rejects a JSON body with an escaped NUL, or with half a surrogate pair, which decoders replace with
// U+FFFD.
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
			return invalidTextProblem(memberAt(body, at))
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

// memberAt returns the name of the top-level member that contains an offset, or "" if body is not an object.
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

// invalidField returns a problem for a query parameter or header that contains NUL or invalid UTF-8, or nil if all are
// valid.
func invalidField(fields map[string][]string) *Problem {
	for name, values := range fields {
		if !safetext.Valid(name) || slices.ContainsFunc(values, func(v string) bool { return !safetext.Valid(v) }) {
			return invalidTextProblem(name)
		}
	}
	return nil
}

// maxDepth limits the recursion of hasInvalidText, in case a value is cyclic.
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

// checkPath rejects path values that cannot be part of a stream ID.
func checkPath(r *http.Request) error {
	const limit = 400
	for rest := r.Pattern; ; {
		_, after, found := strings.Cut(rest, "{")
		if !found {
			return nil
		}
		name, after, _ := strings.Cut(after, "}")
		rest = after
		name = strings.TrimSuffix(name, "...")
		switch value := r.PathValue(name); {
		case len(value) > limit:
			return &Problem{Kind: kindSyntax, Field: name, Value: Shorten(value), Detail: "the value is too long", Remedy: "shorten it"}
		case !safetext.Valid(value):
			return &Problem{
				Kind: kindSyntax, Field: name, Value: Shorten(value), Detail: "the value has a NUL character or is not valid UTF-8",
				Remedy: "send UTF-8 text, percent-encoded",
			}
		}
	}
}
