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
		recursions := f.recursions(fields)
		var walk func(value, subject any, depth, rounds int)
		walk = func(value, subject any, depth, rounds int) {
			if depth == len(f.Path) {
				if !isBlank(value) && (rounds == 0 || rounds > ListedRounds) {
					found = append(found, Cleartext{strings.Join(f.Path, "."), subject})
				}
				return
			}
			list, _ := value.([]any)
			for _, elem := range list {
				walk(elem, subject, depth, rounds)
			}
			object, _ := value.(map[string]any)
			for _, round := range recursions[depth] {
				follow(object, round, func(inner any) { walk(inner, subject, depth, rounds+1) })
			}
			for name, member := range object {
				if depth == f.SubjectDepth && !isBlank(member) && slices.ContainsFunc(f.SubjectNames, func(s string) bool { return strings.EqualFold(s, name) }) {
					subject = member
				}
			}
			follow(object, f.Path[depth:depth+1], func(member any) { walk(member, subject, depth+1, rounds) })
		}
		walk(root, nil, 0, 0)
	}
	return found, ok
}

// ListedRounds is how often the path of a [Field] passes through the recursion of a type. A payload can be deeper.
const ListedRounds = 2

// recursions returns the paths that lead from a place on f's path back to the same type, by the depth of that place. Such
// a path shows in another field, which has it ListedRounds times at that place.
func (f Field) recursions(fields []Field) map[int][][]string {
	found := map[int][][]string{}
	for _, other := range fields {
		n := (len(other.Path) - len(f.Path)) / ListedRounds
		for depth := 0; n > 0 && other.Version == f.Version && depth < len(f.Path); depth++ {
			round := other.Path[depth : depth+n]
			known := slices.ContainsFunc(found[depth], func(r []string) bool { return slices.EqualFunc(r, round, strings.EqualFold) })
			if !known && round[0] == other.Path[depth+n] && slices.Equal(other.Path, slices.Concat(f.Path[:depth], slices.Repeat(round, ListedRounds), f.Path[depth:])) {
				found[depth] = append(found[depth], round)
			}
		}
	}
	return found
}

// follow visits the parts of a decoded value that a path of stored names leads to.
func follow(value any, path []string, visit func(any)) {
	if len(path) == 0 {
		visit(value)
		return
	}
	list, _ := value.([]any)
	for _, elem := range list {
		follow(elem, path, visit)
	}
	object, _ := value.(map[string]any)
	for name, member := range object {
		if path[0] == AnyKey || strings.EqualFold(path[0], name) {
			follow(member, path[1:], visit)
		}
	}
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
