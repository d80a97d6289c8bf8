package shape

import (
	"encoding/json"
	"fmt"
	"maps"
	"math/big"
	"net"
	"net/netip"
	"reflect"
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/internal/evolution/upcast"
)

// Reading describes how a release reads payloads, so that a program without its Go types can run a [Survey]. An [Entry]
// is not enough for that, because it describes only the version and the encoding that the release writes. Its JSON is
// stored.
type Reading struct {
	// Types has the root node for each stored name, version from 1, and content type. A retired type has no versions.
	Types map[string][]map[string]int `json:"types"`
	Nodes []readNode                  `json:"nodes"`

	codecs    map[string]upcast.Codec
	nodes     []*Node
	unchecked func(kind string)
}

// readNode is a [Node] that refers to others by their numbers, from 1.
type readNode struct {
	Kind           string            `json:"kind"`
	Fields         map[string]int    `json:"fields,omitempty"`
	Optional       []string          `json:"optional,omitempty"`
	NeedsValue     []string          `json:"needs_value,omitempty"` // the fields that cannot be nil
	Renames        map[string]string `json:"renames,omitempty"`
	Key            int               `json:"key,omitempty"`
	Elem           int               `json:"elem,omitempty"`
	ElemNeedsValue bool              `json:"elem_needs_value,omitempty"`
	IgnoreCase     bool              `json:"ignore_case,omitempty"`
	OwnDecoder     bool              `json:"own_decoder,omitempty"`
}

// Describe returns how the types of s read payloads.
func (s Set) Describe() *Reading {
	g := &Reading{Types: map[string][]map[string]int{}}
	for _, name := range slices.Sorted(maps.Keys(s.Types)) {
		g.Types[name] = nil
		for chain, version := s.Types[name].Chain, 1; chain != nil && version <= chain.Version(); version++ {
			roots := map[string]int{}
			for _, codec := range chain.Codecs() {
				r := s.reader(Entry{Name: name, Version: version, ContentType: codec.ContentType()})
				if _, ok := r.codec.(Splitter); !ok { // a survey does not look into such payloads
					r.root = &Node{Kind: Any}
				}
				roots[codec.ContentType()] = g.add(r, r.root, nil, map[*Node]int{})
			}
			g.Types[name] = append(g.Types[name], roots)
		}
	}
	return g
}

// add records the node that r reaches by a stored path, and returns its number.
func (g *Reading) add(r *reader, n *Node, path []string, numbers map[*Node]int) int {
	if n == nil || numbers[n] > 0 {
		return numbers[n]
	}
	g.Nodes = append(g.Nodes, readNode{})
	numbers[n] = len(g.Nodes)
	node := readNode{Kind: n.Kind, Fields: map[string]int{}, Renames: map[string]string{}, IgnoreCase: n.IgnoreCase, OwnDecoder: n.OwnDecoder}
	node.Key, node.Elem = g.add(r, n.Key, path, numbers), g.add(r, n.Elem, path, numbers)
	node.ElemNeedsValue = n.ElemNeedsValue
	names := n.fieldNames()
	for _, name := range n.fieldNames() {
		if names = append(names, n.Fields[name].Aliases...); n.Fields[name].Optional {
			node.Optional = append(node.Optional, name)
		}
		if n.Fields[name].NeedsValue {
			node.NeedsValue = append(node.NeedsValue, name)
		}
	}
	for _, step := range r.chain.Steps() {
		if n.Kind == Struct && step.Kind != upcast.Convert {
			names = append(names, step.Field())
		}
	}
	for _, name := range names {
		field, kept := r.resolve(n, append(path, name))
		if !kept || field != "" && field != name {
			node.Renames[name] = field
		}
		if field != "" {
			node.Fields[field] = g.add(r, n.Fields[field].Node, append(path, name), numbers)
		}
	}
	for _, name := range n.fieldNames() {
		if node.Fields[name] == 0 { // a step takes its name, so only another spelling reaches it, to which no step applies
			node.Fields[name] = g.add(r, n.Fields[name].Node, []string{""}, map[*Node]int{})
		}
	}
	g.Nodes[numbers[n]-1] = node
	return numbers[n]
}

// Set returns event types that a survey can use in place of the release's. It decodes with codecs. It accepts every value
// that only the release can decode, and passes the kind of that value to unchecked.
func (g *Reading) Set(codecs []upcast.Codec, unchecked func(kind string)) Set {
	g.codecs = map[string]upcast.Codec{}
	g.nodes = make([]*Node, len(g.Nodes)+1)
	for _, codec := range codecs {
		g.codecs[codec.ContentType()] = codec
	}
	g.unchecked = unchecked
	return Set{Kind: Event, reading: g}
}

// node restores a node, which belongs to the given codec.
func (g *Reading) node(number int, codec upcast.Codec, isKey bool) *Node {
	if number == 0 || g.nodes[number] != nil {
		return g.nodes[number]
	}
	stored := g.Nodes[number-1]
	n := &Node{Kind: stored.Kind, Fields: map[string]*Field{}, IgnoreCase: stored.IgnoreCase, ElemNeedsValue: stored.ElemNeedsValue, renames: stored.Renames}
	g.nodes[number] = n
	n.Key, n.Elem = g.node(stored.Key, codec, true), g.node(stored.Elem, codec, false)
	for name, field := range stored.Fields {
		n.Fields[name] = &Field{
			Node: g.node(field, codec, false), Optional: slices.Contains(stored.Optional, name), NeedsValue: slices.Contains(stored.NeedsValue, name),
		}
	}
	if n.Kind == Struct || n.Kind == Any || n.Elem != nil {
		return n
	}
	if n.Reads = readsOf(codec, n.Kind, isKey); n.Reads == nil || stored.OwnDecoder {
		n.Reads = func([]byte) bool {
			g.unchecked(n.Kind)
			return true
		}
	}
	return n
}

// readsOf returns the codec's own test for the values or map keys of a kind. It returns nil if no well-known type has that kind.
func readsOf(codec upcast.Codec, kind string, isKey bool) func([]byte) bool {
	if kind == Refused {
		return func([]byte) bool { return false }
	}
	for _, value := range []any{
		"", false, int8(0), int16(0), int32(0), int64(0), uint8(0), uint16(0), uint32(0), uint64(0), float32(0), float64(0), []byte{}, [16]byte{},
		time.Time{}, uuid.UUID{}, json.Number(""), json.RawMessage{}, big.Int{}, big.Rat{}, net.IP{}, netip.Addr{}, netip.Prefix{},
	} {
		t := reflect.TypeOf(value)
		quoted := Of(codec, reflect.StructOf([]reflect.StructField{{Name: "V", Type: t, Tag: `json:",string"`}})).Fields["V"]
		switch n := Of(codec, t); {
		case isKey && n.Kind == kind && t.Comparable():
			if key := Of(codec, reflect.MapOf(t, t)).Key; key != nil {
				return key.Reads
			}
		case isKey:
		case n.Kind == kind:
			return n.Reads
		case quoted != nil && quoted.Kind == kind:
			return quoted.Reads
		}
	}
	return nil
}

// Knows reports whether the release reads or skips the type and version of e.
func (g *Reading) Knows(e Entry) bool {
	versions, found := g.Types[e.Name]
	return found && (len(versions) == 0 || e.Version <= len(versions))
}

// open prepares r for the payloads of its type, version and encoding.
func (g *Reading) open(r *reader) {
	p := &r.base
	p.from = p.version
	versions := g.Types[p.Name]
	if p.version > len(versions) {
		return
	}
	if root := versions[p.version-1][p.contentType]; root == 0 {
		r.report(r.problem(NoCodec, nil))
	} else if codec := g.codecs[p.contentType]; codec == nil || g.Nodes[root-1].Kind == Any {
		g.unchecked(p.contentType)
	} else {
		r.codec, r.root = codec, g.node(root, codec, false)
	}
}

// Explain describes a problem that a survey has found in a payload that is not stored yet. It quotes no value.
func (g *Reading) Explain(p Problem) string {
	roots := g.Types[p.Name][p.version-1]
	subject := fmt.Sprintf("type %q in schema version %d", p.Name, p.version)
	if p.Change == NoCodec {
		return fmt.Sprintf("%s is not read as %q, only as %q: correct content_type", subject, p.contentType, slices.Sorted(maps.Keys(roots)))
	}
	owner := g.nodes[roots[p.contentType]]
	for i := 0; ; i++ {
		for depth := 0; owner.Elem != nil && depth < len(g.nodes); depth++ { // a list can contain itself
			owner = owner.Elem
		}
		if i >= len(p.path)-1 {
			break
		}
		field, _ := owner.restoredField(p.path[i])
		owner = owner.Fields[field].Node
	}
	switch path := joinPath(p.path...); {
	case p.Change == Dropped:
		return fmt.Sprintf("%s has no field %q, only %q: rename or remove the field, or add it to the Go type and migrate", subject, path, owner.fieldNames())
	case p.Change == Null && path == "":
		return fmt.Sprintf("%s, with the fields %q, has a payload that is null or damaged: correct the payload", subject, owner.fieldNames())
	case p.Change == Null:
		return fmt.Sprintf("%s has null in field %q, which would read as zero: give a value, or use a pointer in the Go type and migrate", subject, path)
	case p.Change == Lacking:
		return fmt.Sprintf("%s lacks a value in field %q, which would read as zero: give it, or tag the Go field omitempty and migrate", subject, path)
	case p.Change == Repeated:
		return fmt.Sprintf("%s has a second value for a field in %q: remove one", subject, path)
	case path == "":
		return fmt.Sprintf("%s, with the fields %q, needs a payload that fits %s: convert the payload", subject, owner.fieldNames(), p.current)
	case p.current == Text+"time.Time":
		return fmt.Sprintf(`%s needs a time such as "2006-01-02T15:04:05+01:00" in field %q: convert the value`, subject, path)
	default:
		return fmt.Sprintf("%s needs a value that fits %s in field %q, one of %q: convert the value", subject, p.current, path, owner.fieldNames())
	}
}

// restoredField is [reader.resolve] for a node of a [Reading].
func (n *Node) restoredField(stored string) (field string, kept bool) {
	if field, renamed := n.renames[stored]; renamed {
		return field, field != ""
	}
	return n.field(stored), true
}
