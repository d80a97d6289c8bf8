// Package shape describes how Go types are stored, and finds the changes to a type that would lose stored data. It
// needs no database.
//
// The shape of a payload is its stored field names and their types. A shape never holds a stored value or map key.
package shape

import (
	"encoding/json"
	"fmt"
	"maps"
	"math"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"github.com/daybook-go/daybook/internal/evolution/upcast"
)

// Kinds of [Node]. Scalars use Go's names, such as "int64", or those of their codec. These texts are stored.
const (
	Struct = "struct"
	List   = "list"
	Map    = "map"
	Any    = "any" // not described; compatible with everything
	// Refused is the kind of a type that its codec cannot store.
	Refused = "a type that this codec refuses"

	// The kind of a type with its own marshal methods is one of these prefixes, followed by the type's name.
	Text   = "text "
	Binary = "binary "
	Custom = "custom "
)

// Node is the shape of a value. A pointer has the shape of the value that it points to. A recursive type is a cycle of
// nodes.
type Node struct {
	Kind string
	// Fields holds a struct's fields by stored name. If the codec identifies fields by number, as Protocol Buffers
	// does, the name looks like "#3 label", and only the number identifies the field.
	Fields    map[string]*Field
	Key, Elem *Node // a map has both; a list or array has only Elem, and an array's Kind is like "[3]"

	// The remaining fields describe the running code, and are not stored.
	IgnoreCase     bool
	ElemNeedsValue bool                   // an element cannot be nil
	OwnDecoder     bool                   // an unmarshal method of the application decodes the value
	Reads          func(data []byte) bool // reports whether an encoded value decodes intact; may be nil
	Zeroes         func(data []byte) bool // reports whether encoded text wrongly decodes to the zero value; may be nil

	renames map[string]string // in a [Reading], the field that receives each other stored name, or "" if it is dropped
}

// Field is a field of a struct. Only its Node is stored, and whether OldCode is [upcast.Wait].
type Field struct {
	*Node
	OldCode    upcast.OldCode
	Aliases    []string
	Optional   bool // a payload may omit it
	NeedsValue bool // it cannot be nil, so null would read as zero
}

// Describer is a codec that knows the shapes of its types.
type Describer interface{ Shape(reflect.Type) *Node }

// Of returns the shape in which codec stores t. It is [Any] unless codec is a [Describer].
func Of(codec any, t reflect.Type) *Node {
	if d, ok := codec.(Describer); ok {
		return d.Shape(t)
	}
	return &Node{Kind: Any}
}

// StableKind returns kind with the names that its types had before the standard library made them aliases. Shapes from
// any version of Go are then equal.
func StableKind(kind string) string { return formerNames.Replace(kind) }

var formerNames = strings.NewReplacer("encoding/json/jsontext.Value", "encoding/json.RawMessage", "jsontext.Value", "json.RawMessage")

func (n *Node) fieldNames() []string { return slices.Sorted(maps.Keys(n.Fields)) }

// field returns the name of the field of n that receives the value stored under the given name, or "" if there is none.
func (n *Node) field(stored string) string {
	if n.Fields[stored] != nil {
		return stored
	}
	number, _, _ := strings.Cut(stored, " ")
	for name, f := range n.Fields {
		if slices.Contains(f.Aliases, stored) || n.IgnoreCase && strings.EqualFold(name, stored) ||
			strings.HasPrefix(number, "#") && strings.HasPrefix(name, number+" ") {
			return name
		}
	}
	return ""
}

// capacity returns how many elements a list or an array can hold.
func (n *Node) capacity() int {
	if length, err := strconv.Atoi(strings.Trim(n.Kind, "[]")); err == nil {
		return length
	}
	return math.MaxInt
}

// joinPath joins field names into a path in the syntax of eventstore.RenameField.
func joinPath(names ...string) string {
	escaped := make([]string, len(names))
	for i, name := range names {
		escaped[i] = strings.ReplaceAll(name, ".", `\.`)
	}
	return strings.Join(escaped, ".")
}

// MarshalJSON writes a scalar as its kind, a struct as an object, a list as ["list", elem] and a map as ["map", key,
// elem]. If a node occurs again, as in a recursive type, it is written as a reference: "@" followed by the path of its
// first occurrence. The key [upcast.WaitMember] of a struct lists the fields that old code must not ignore.
func (n *Node) MarshalJSON() ([]byte, error) { return json.Marshal(n.tree("@", map[*Node]string{})) }

func (n *Node) tree(path string, seen map[*Node]string) any {
	if n.Kind != Struct && n.Elem == nil {
		return n.Kind
	}
	if first, ok := seen[n]; ok {
		return first
	}
	seen[n] = path
	if n.Kind == Struct {
		fields := map[string]any{}
		var waits []string
		for _, name := range n.fieldNames() {
			fields[name] = n.Fields[name].tree(path+"."+joinPath(name), seen)
			if n.Fields[name].OldCode == upcast.Wait {
				waits = append(waits, name)
				fields[upcast.WaitMember] = waits
			}
		}
		return fields
	}
	defer delete(seen, n) // repeating a list is easier to read than a reference
	if n.Key != nil {
		return []any{n.Kind, n.Key.Kind, n.Elem.tree(path+"[]", seen)}
	}
	return []any{n.Kind, n.Elem.tree(path+"[]", seen)}
}

// UnmarshalJSON reads the output of [Node.MarshalJSON].
func (n *Node) UnmarshalJSON(data []byte) error {
	var tree any
	if err := json.Unmarshal(data, &tree); err != nil {
		return err
	}
	*n = Node{}
	_, err := n.parse(tree, "@", map[string]*Node{})
	return err
}

// parse fills n from decoded JSON and returns n. If tree is a reference to an earlier node, parse returns that node
// instead.
func (n *Node) parse(tree any, path string, seen map[string]*Node) (_ *Node, err error) {
	switch tree := tree.(type) {
	case string:
		if first := seen[tree]; first != nil {
			return first, nil
		}
		if n.Kind = StableKind(tree); !strings.HasPrefix(tree, "@") && !slices.Contains([]string{"", Struct, List, Map}, tree) {
			return n, nil
		}
	case map[string]any:
		seen[path], n.Kind, n.Fields = n, Struct, map[string]*Field{}
		waits, _ := tree[upcast.WaitMember].([]any)
		delete(tree, upcast.WaitMember)
		for _, name := range slices.Sorted(maps.Keys(tree)) {
			field, err := new(Node).parse(tree[name], path+"."+joinPath(name), seen)
			if err != nil {
				return nil, err
			}
			n.Fields[name] = &Field{Node: field}
			if slices.Contains(waits, any(name)) {
				n.Fields[name].OldCode = upcast.Wait
			}
		}
		return n, nil
	case []any:
		if len(tree) == 3 && tree[0] == Map {
			n.Key = &Node{Kind: fmt.Sprint(tree[1])}
		} else if len(tree) != 2 || tree[0] == Map || tree[0] == Struct {
			break
		}
		seen[path], n.Kind = n, fmt.Sprint(tree[0])
		n.Elem, err = new(Node).parse(tree[len(tree)-1], path+"[]", seen)
		return n, err
	}
	return nil, fmt.Errorf("the shape at %q is malformed", path)
}
