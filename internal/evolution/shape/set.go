package shape

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/daybook-go/daybook/internal/evolution/upcast"
)

// The values of [Set.Kind].
const (
	Event   = "event"
	State   = "saga state"
	Command = "command"
	Result  = "call result"
)

// Entry is the shape of one version of a type in one encoding. Its JSON is stored.
type Entry struct {
	Name        string `json:"name"`
	Version     int    `json:"version"`
	ContentType string `json:"content_type"`
	GoType      string `json:"go_type,omitempty"` // only helps to recognize a renamed type
	Shape       *Node  `json:"shape"`
}

// Set holds the event types, saga state types or command types that the running code declares.
type Set struct {
	Kind  string
	Types upcast.Types

	reading *Reading // replaces Types; see [Reading.Set]
}

// Scope is a named set of types that are checked together: the events of one aggregate or consumer, the state of one
// saga version, or all commands.
type Scope struct {
	Set
	Name    string   // the key of the scope's row in the shapes table
	Partial bool     // set for a consumer, whose types may omit stored fields
	Calls   []string // the commands whose payload is the state of a saga
}

// Entries returns the shapes that the code writes, sorted by name.
func (s Set) Entries() (entries []Entry) {
	for _, name := range slices.Sorted(maps.Keys(s.Types)) {
		if t := s.Types[name]; t.Name == name && t.Current() {
			c := t.Chain
			entries = append(entries, Entry{name, c.Version(), c.Codec().ContentType(), c.GoType().String(), Of(c.Codec(), c.GoType())})
		}
	}
	return entries
}

// reader describes how the code reads one stored name, version and encoding, and collects its problems.
type reader struct {
	chain    *upcast.Chain
	codec    upcast.Codec
	root     *Node // nil if the type is retired or cannot be read at all
	base     Problem
	problems []Problem
}

func (s Set) reader(e Entry) *reader {
	r := &reader{base: Problem{Name: e.Name, kind: s.Kind, version: max(e.Version, 1), contentType: e.ContentType}}
	if s.reading != nil {
		s.reading.open(r)
		return r
	}
	t := s.Types[e.Name]
	if t == nil {
		r.report(r.problem(Removed, nil))
		return r
	}
	if r.chain = t.Chain; r.chain == nil {
		return r
	}
	goType := r.chain.TypeAt(min(r.base.version, r.chain.Version()))
	r.base.goType, r.base.from = goType, r.chain.Version()
	for _, step := range r.chain.Steps() {
		if step.In != nil && step.From >= e.Version {
			r.base.from, r.base.upcast = min(r.base.from, step.From), true
		}
	}
	codecs := r.chain.Codecs()
	switch i := slices.IndexFunc(codecs, func(c upcast.Codec) bool { return c.ContentType() == e.ContentType }); {
	case e.Version > r.chain.Version():
		r.report(r.problem(Newer, nil))
	case i < 0:
		r.report(r.problem(NoCodec, nil))
	default:
		r.codec, r.root = codecs[i], Of(codecs[i], goType)
	}
	return r
}

// resolve returns the field of n that receives the value at a stored path, or "" if there is none. kept is false if a
// DropField discards the value.
func (r *reader) resolve(n *Node, path []string) (field string, kept bool) {
	if r.chain == nil {
		return n.restoredField(path[len(path)-1])
	}
	name, kept := r.chain.FieldAt(r.codec, r.base.version, path)
	return n.field(name), kept
}

// problem returns a problem for the field at a stored path. It applies the declared renames to the path, because an
// upcaster that the user adds must use the renamed fields.
func (r *reader) problem(change Change, path []string) Problem {
	p := r.base
	p.Change = change
	for i, name := range path {
		if r.chain != nil {
			name, _ = r.chain.FieldAt(r.codec, p.version, path[:i+1])
		}
		p.path = append(p.path, name)
	}
	return p
}

func (r *reader) report(p Problem) { r.problems = Merge(r.problems, p) }

// reportDropped reports a stored field that the struct n does not have. unknown is the number of such fields in the
// stored struct. unfilled lists the fields of n that received no value; the stored field may have been renamed to one
// of them.
func (r *reader) reportDropped(n *Node, path []string, unknown int, unfilled []string, fits func(*Node) bool) {
	p := r.problem(Dropped, path)
	for _, name := range unfilled {
		if f := n.Fields[name]; fits(f.Node) {
			p.Candidates = append(p.Candidates, name)
			p.Renamed = p.Renamed || !f.Optional && unknown <= len(unfilled)
		}
	}
	r.report(p)
}

// namesExcept returns the sorted field names of n, except the given names.
func (n *Node) namesExcept(names []string) []string {
	return slices.DeleteFunc(n.fieldNames(), func(name string) bool { return slices.Contains(names, name) })
}

// ReadFingerprint returns a text that describes how the code decodes each type name, version and encoding. The text
// changes if the decoding changes, except for changes inside the body of an upcaster function.
func (s Set) ReadFingerprint() string {
	var text strings.Builder
	text.WriteString(s.Types.Fingerprint())
	numbers := map[*Node]int{}
	var write func(n *Node)
	write = func(n *Node) {
		if fmt.Fprint(&text, "/", numbers[n]); n == nil || numbers[n] > 0 {
			return
		}
		numbers[n] = len(numbers) + 1
		fmt.Fprint(&text, n.describe(), len(n.Fields))
		write(n.Elem)
		for _, name := range n.fieldNames() {
			fmt.Fprintf(&text, "%q%q", name, slices.Sorted(slices.Values(n.Fields[name].Aliases)))
			write(n.Fields[name].Node)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(s.Types)) {
		fmt.Fprintf(&text, "%q", name)
		for c, version := s.Types[name].Chain, 1; c != nil && version <= c.Version(); version++ {
			for _, codec := range c.Codecs() {
				write(Of(codec, c.TypeAt(version)))
			}
		}
	}
	return text.String()
}

// Compare returns the problems that the code would have with payloads of the recorded shapes.
func (s Set) Compare(recorded ...Entry) (problems []Problem) {
	for _, e := range recorded {
		found := s.compare(e)
		if s.Types[e.Name] == nil {
			found[0].Candidates, found[0].Renamed = s.successors(e, recorded)
		}
		problems = Merge(problems, found...)
	}
	return problems
}

func (s Set) compare(e Entry) []Problem {
	r := s.reader(e)
	if r.root != nil && e.Shape != nil {
		r.compare(e.Shape, r.root, nil, map[[2]*Node]bool{})
	}
	return r.problems
}

// successors returns the names of the newly added types that can read the payloads of a removed type. If one of them
// has the same Go type as the removed type, successors returns only that name.
func (s Set) successors(removed Entry, recorded []Entry) (names []string, sameGoType bool) {
	for _, e := range s.Entries() {
		if removed.Name = e.Name; len(s.compare(removed)) > 0 || slices.ContainsFunc(recorded, func(r Entry) bool { return r.Name == e.Name }) {
			continue
		}
		if e.GoType == removed.GoType {
			return []string{e.Name}, true
		}
		names = append(names, e.Name)
	}
	return names, false
}

func (r *reader) compare(stored, current *Node, path []string, visited map[[2]*Node]bool) {
	switch fit := fitOf(stored, current); {
	case fit != always:
		p := r.problem(Retyped, path)
		p.stored, p.current, p.Unsure = stored.describe(), current.describe(), fit == sometimes
		r.report(p)
		return
	case visited[[2]*Node{stored, current}] || current.Kind == Any:
		return
	}
	visited[[2]*Node{stored, current}] = true
	if stored.Elem != nil && current.Elem != nil {
		r.compare(stored.Elem, current.Elem, path, visited)
	}
	var filled, unknown []string
	for _, name := range stored.fieldNames() {
		switch field, kept := r.resolve(current, append(path, name)); {
		case current.renumbered(name, kept):
			r.report(r.problem(Renumbered, append(path, name)))
		case !kept:
		case field == "":
			unknown = append(unknown, name)
		default:
			filled = append(filled, field)
			r.compare(stored.Fields[name].Node, current.Fields[field].Node, append(path, name), visited)
		}
	}
	for _, name := range unknown {
		r.reportDropped(current, append(path, name), len(unknown), current.namesExcept(filled), func(n *Node) bool { return fitOf(stored.Fields[name].Node, n) == always })
	}
}

// renumbered checks a field that is stored by number, as in "#3 label". It reports whether n has the label under
// another number, or reuses the number of a dropped field.
func (n *Node) renumbered(stored string, kept bool) bool {
	_, label, _ := strings.Cut(stored, " ")
	if !strings.HasPrefix(stored, "#") || kept && n.Fields[stored] != nil {
		return false
	}
	if !kept {
		return n.field(stored) != ""
	}
	return slices.ContainsFunc(n.fieldNames(), func(name string) bool { return strings.HasSuffix(name, " "+label) })
}

func (n *Node) describe() string {
	switch {
	case n.Key != nil:
		return "map with " + n.Key.Kind + " keys"
	case n.Elem != nil && n.Kind != List:
		return "array " + n.Kind
	}
	return n.Kind
}

// fit says whether the values of one kind can be read as another.
type fit int

const (
	never fit = iota
	sometimes
	always
)

// fitOf compares the kinds of two nodes. It ignores their fields and elements.
func fitOf(stored, current *Node) fit {
	from, to := stored.Kind, current.Kind
	switch {
	case stored.Key != nil && current.Key != nil:
		return fitOf(stored.Key, current.Key)
	case from == to, from == Any, to == Any, widens(from, to),
		from == "string" && to == "bytes", strings.HasPrefix(from, Text) && to == "string":
		return always
	case stored.Elem != nil && current.Elem != nil && from != Map && to != Map:
		if stored.capacity() <= current.capacity() {
			return always
		}
		return sometimes
	case strings.HasPrefix(from, Binary) && to == "string": // decoding succeeds, but the string holds raw bytes
		return never
	case (from == "int64" || from == "uint64") && to == "float64": // exact up to 2^53
		return sometimes
	case marshalsItself(from), marshalsItself(to), from == Struct && to == Map, from == "bytes" && to == "string":
		return sometimes
	}
	return never
}

func marshalsItself(kind string) bool {
	return strings.HasPrefix(kind, Text) || strings.HasPrefix(kind, Binary) || strings.HasPrefix(kind, Custom)
}

func widens(from, to string) bool {
	parse := func(kind string) (family string, bits int) {
		family = strings.TrimRight(kind, "0123456789")
		bits, _ = strconv.Atoi(kind[len(family):])
		return family, bits
	}
	families := []string{"uint", "int", "float"}
	a, aBits := parse(from)
	b, bBits := parse(to)
	i, j := slices.Index(families, a), slices.Index(families, b)
	return i >= 0 && i <= j && aBits < bBits
}
