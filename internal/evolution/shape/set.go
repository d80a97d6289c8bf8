package shape

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/daybook-go/daybook/internal/evolution/upcast"
)

// Kinds of [Set].
const (
	Event   = "event"
	State   = "saga state"
	Command = "command"
)

// Entry is the shape of one version of a type in one encoding. Its JSON is stored.
type Entry struct {
	Name        string `json:"name"`
	Version     int    `json:"version"`
	ContentType string `json:"content_type"`
	GoType      string `json:"go_type,omitempty"` // only helps to recognize a renamed type
	Shape       *Node  `json:"shape"`
}

// Set holds types of one kind, as the running code declares them.
type Set struct {
	Kind  string
	Types upcast.Types
}

// Scope is the set of one aggregate, consumer or saga state, or of the commands.
type Scope struct {
	Set
	Name    string // the key of its row in the table shapes
	Partial bool   // a consumer, which may read only some fields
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

// resolve returns the field of n that reads the stored path, or "". kept is false if a step drops the field.
func (r *reader) resolve(n *Node, path []string) (field string, kept bool) {
	name, kept := r.chain.FieldAt(r.codec, r.base.version, path)
	return n.field(name), kept
}

// problem returns a problem at a stored path. It translates the path to the field names that a new step has to use.
func (r *reader) problem(change Change, path []string) Problem {
	p := r.base
	p.Change = change
	for i := range path {
		name, _ := r.chain.FieldAt(r.codec, p.version, path[:i+1])
		p.path = append(p.path, name)
	}
	return p
}

func (r *reader) report(p Problem) { r.problems = Merge(r.problems, p) }

// dropped reports a stored field that struct n does not read. unknown is the number of such fields. unfilled lists the
// fields of n that received no value, which are the candidates for a rename.
func (r *reader) dropped(n *Node, path []string, unknown int, unfilled []string, fits func(*Node) bool) {
	p := r.problem(Dropped, path)
	for _, name := range unfilled {
		if f := n.Fields[name]; fits(f.Node) {
			p.Candidates = append(p.Candidates, name)
			p.Renamed = p.Renamed || !f.Optional && unknown <= len(unfilled)
		}
	}
	r.report(p)
}

// without returns the sorted field names of n, except the given names.
func (n *Node) without(names []string) []string {
	return slices.DeleteFunc(n.names(), func(name string) bool { return slices.Contains(names, name) })
}

// Readers returns a text that changes when the code would read any name, version or encoding differently. It does not
// cover the bodies of upcasters.
func (s Set) Readers() string {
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
		for _, name := range n.names() {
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
