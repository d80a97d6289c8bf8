package personal

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"math/big"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"
	"github.com/vmihailenco/msgpack/v5"
	"github.com/vmihailenco/msgpack/v5/msgpcode"
)

// AnyKey is the element of a stored path that matches every key of a map. Lists have no element.
const AnyKey = "*"

// Field locates a tagged field in stored payloads, so that a program without the Go types can inspect them.
type Field struct {
	Kind    string   `json:"kind"` // event, command or saga state
	Type    string   `json:"type"`
	Version int      `json:"version"`
	Path    []string `json:"path"` // of stored names
	// The subject is in the struct that the first SubjectDepth elements of Path lead to, under one of SubjectNames.
	SubjectDepth int      `json:"subject_depth"`
	SubjectNames []string `json:"subject_names"`
	// Public means that the field is tagged "public" instead of "personal".
	Public bool `json:"-"`
}

// Cleartext is a value of a personal field that is stored without encryption.
type Cleartext struct {
	Path    string
	subject any // decoded; nil if the payload has none
}

// FindCleartext returns the unencrypted values of fields in a payload. ok is false if its format is unknown.
func FindCleartext(data []byte, fields []Field) (found []Cleartext, ok bool) {
	root, ok := decodeUntyped(data)
	for _, f := range fields {
		var walk func(value, subject any, depth int)
		walk = func(value, subject any, depth int) {
			if depth == len(f.Path) {
				if !isBlank(value) {
					found = append(found, Cleartext{strings.Join(f.Path, "."), subject})
				}
				return
			}
			list, _ := value.([]any)
			for _, elem := range list {
				walk(elem, subject, depth)
			}
			object, _ := value.(map[string]any)
			for name, member := range object {
				if depth == f.SubjectDepth && !isBlank(member) && slices.ContainsFunc(f.SubjectNames, func(s string) bool { return strings.EqualFold(s, name) }) {
					subject = member
				}
			}
			for name, member := range object {
				if f.Path[depth] == AnyKey || strings.EqualFold(f.Path[depth], name) {
					walk(member, subject, depth+1)
				}
			}
		}
		walk(root, nil, 0)
	}
	return found, ok
}

// Subject returns the subject of the value, or "" if the payload has none. Sixteen bytes are read as a UUID.
func (c Cleartext) Subject() string {
	switch subject := c.subject.(type) {
	case nil, []any, map[string]any:
		return ""
	case []byte:
		if id, err := uuid.FromBytes(subject); err == nil {
			return id.String()
		}
		return ""
	default:
		return fmt.Sprint(subject)
	}
}

// MayBelongTo reports whether the value may belong to subject although [Cleartext.Subject] cannot confirm it.
func (c Cleartext) MayBelongTo(subject string) bool {
	_, binary := c.subject.([]byte)
	return c.Subject() == "" || binary && uuid.Validate(subject) != nil
}

// Traces returns byte strings to search for. Every payload that names subject, encrypted or not, contains at least one
// of them.
func Traces(subject string) [][]byte {
	quoted, _ := json.Marshal(subject) // a string always encodes
	traces := [][]byte{[]byte(subject), quoted[1 : len(quoted)-1]}
	if id, err := uuid.Parse(subject); err == nil {
		traces = append(traces, id[:])
	}
	if n, ok := new(big.Int).SetString(subject, 10); ok && n.Sign() > 0 {
		traces = append(traces, n.Bytes())
	} else if ok {
		traces = append(traces, []byte{byte(n.Int64())})
	}
	return slices.CompactFunc(traces, bytes.Equal)
}

// decodeUntyped decodes JSON or MessagePack, with nil in place of each encrypted value.
func decodeUntyped(data []byte) (root any, ok bool) {
	isJSON, null := json.Valid(Redacted(data)), []byte{msgpcode.Nil}
	if isJSON {
		null = []byte("null")
	}
	if masked, ok := Masked(data, null); ok {
		data = masked
	}
	if isJSON {
		d := json.NewDecoder(bytes.NewReader(data))
		d.UseNumber()
		err := d.Decode(&root)
		return root, err == nil
	}
	d := msgpack.NewDecoder(bytes.NewReader(data))
	d.SetMapDecoder(func(d *msgpack.Decoder) (any, error) { // keys need not be strings
		n, err := d.DecodeMapLen()
		object := map[string]any{}
		for i := 0; i < n && err == nil; i++ {
			var key any
			if key, err = d.DecodeInterface(); err == nil {
				object[fmt.Sprint(key)], err = d.DecodeInterface()
			}
		}
		return object, err
	})
	root, err := d.DecodeInterface()
	return root, err == nil
}

// isBlank reports whether a decoded value consists only of zero and erased values.
func isBlank(value any) bool {
	switch v := value.(type) {
	case nil:
		return true
	case string:
		return v == "" || IsErased(v) || v == uuid.Nil.String() || v == time.Time{}.Format(time.RFC3339)
	case json.Number:
		return v == "0"
	case time.Time:
		return v.IsZero()
	case []byte:
		return len(bytes.Trim(v, "\x00")) == 0
	case []any:
		return !slices.ContainsFunc(v, func(elem any) bool { return !isBlank(elem) })
	case map[string]any:
		return isBlank(slices.Collect(maps.Values(v)))
	}
	return reflect.ValueOf(value).IsZero()
}
