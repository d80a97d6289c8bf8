package shape

import (
	"iter"
	"math"
	"regexp"
	"slices"
	"strings"

	"github.com/daybook-go/daybook/internal/evolution/upcast"
)

// Form says whether an encoded value is a scalar, an array or an object.
type Form int

// The values of [Form]. Absent stands for a nil or malformed value.
const (
	Absent Form = iota
	Scalar
	Array
	Object
)

// Member is an element of an encoded array, or a key and value of an encoded object. Name holds the decoded key if the
// key is a string.
type Member struct {
	Name       string
	Key, Value []byte
}

// Splitter is a codec that can split an encoded array or object into its elements, without knowing the Go type. It
// finds the elements during each iteration, because a list of them can take thirty times the memory of the payload.
type Splitter interface {
	Split(data []byte) (Form, iter.Seq[Member])
}

// maxUnreadable is the most combinations of type name, version and content type that a survey reports as unreadable.
const maxUnreadable = 100

// maxUnknownFields is the most fields of one struct that a survey looks at if the code lacks them. A payload can have millions.
const maxUnknownFields = 1000

var fieldName = regexp.MustCompile(`^[\pL_][\pL\pN_.-]{0,63}$`)

// Survey checks stored payloads against the Go types, and derives the shapes of the payloads.
//
// The Go types decide whether an encoded object is a struct or a map, and a derived shape includes only field names
// that the code knows. Memory use therefore depends on the code and not on the payloads.
type Survey struct {
	// Exact also reports the payloads that decode, but to values that they do not state. Old reports no [Lacking], for
	// payloads that may be older than a field. Set them before the first payload.
	Exact, Old bool

	set        Set
	byKey      map[summaryKey]*summary
	summaries  []*summary
	unreadable int
	sampler    *Sampler // may be nil
}

type summaryKey struct {
	name, contentType string
	version           int
}

// summary holds the results for all payloads with the same type name, version and content type.
type summary struct {
	*reader
	splitter Splitter
	sampler  *Sampler
	exact    bool
	complete bool // report [Lacking]
	opaque   bool
	derived  map[*Node]*Node        // maps each node of the Go type to the shape of the stored values
	filled   map[string]bool        // names of the fields that received a value
	resolved map[storedField]string // caches the results of reader.resolve
}

type storedField struct {
	owner *Node
	name  string
}

// Survey returns an empty survey.
func (s Set) Survey() *Survey { return &Survey{set: s, byKey: map[summaryKey]*summary{}} }

// Add inspects a payload that has the type name, version and content type of e. redacted says that encrypted personal
// values were removed from data. Add returns the problems that no earlier payload like it had.
func (s *Survey) Add(e Entry, data []byte, redacted bool) []Problem {
	key := summaryKey{e.Name, e.ContentType, max(e.Version, 1)}
	m := s.byKey[key]
	var known int
	if m != nil {
		known = len(m.problems)
	} else {
		m = &summary{reader: s.set.reader(e), derived: map[*Node]*Node{}, filled: map[string]bool{}, resolved: map[storedField]string{}}
		if s.unreadable += len(m.problems); len(m.problems) > 0 && s.unreadable > maxUnreadable {
			return nil
		}
		m.splitter, _ = m.codec.(Splitter)
		m.sampler, m.exact, m.complete = s.sampler, s.Exact, s.Exact && !s.Old
		s.byKey[key], s.summaries = m, append(s.summaries, m)
	}
	m.opaque = m.opaque || redacted || m.splitter == nil
	if m.splitter != nil {
		m.walk(data, m.root, m.root.Kind == Struct, make([]string, 0, 4))
	}
	return m.problems[known:]
}

// Problems returns the problems that were found in the added payloads.
func (s *Survey) Problems() (problems []Problem) {
	for _, m := range s.summaries {
		problems = Merge(problems, m.problems...)
	}
	return problems
}

// Entries returns the shapes of the added payloads. They hold only the fields that occurred in a payload.
func (s *Survey) Entries() (entries []Entry) {
	for _, m := range s.summaries {
		e := Entry{Name: m.base.Name, Version: m.base.version, ContentType: m.base.contentType, Shape: m.derived[m.root]}
		if e.Shape == nil {
			e.Shape = &Node{Kind: Any}
		}
		entries = append(entries, e)
	}
	return entries
}

// Saw reports whether the survey has seen payloads with the name, version and content type of e. opaque is set if
// encryption or the codec hid some of their structure.
func (s *Survey) Saw(e Entry) (saw, opaque bool) {
	m := s.byKey[summaryKey{e.Name, e.ContentType, e.Version}]
	return m != nil, m != nil && m.opaque
}

// Filled reports whether any payload of the named type had a value for the named field, at any depth.
func (s *Survey) Filled(name, field string) bool {
	return slices.ContainsFunc(s.summaries, func(m *summary) bool { return m.base.Name == name && m.filled[field] })
}

// accepts reports whether an encoded value can be decoded into n. It does not check the value's fields or elements.
func (n *Node) accepts(data []byte, form Form, members iter.Seq[Member]) bool {
	switch {
	case form == Absent:
		return true
	case n.Kind == Struct:
		return form == Object
	case n.Kind == Map && form == Object:
		for m := range members {
			if !n.Key.accepts(m.Key, Scalar, nil) {
				return false
			}
		}
		return true
	case n.Elem != nil:
		return form == Array && n.Kind != Map && (n.capacity() == math.MaxInt || count(members) <= n.capacity())
	}
	return n.Reads == nil || n.Reads(data)
}

func count(members iter.Seq[Member]) (n int) {
	for range members {
		n++
	}
	return n
}

// walk checks an encoded value against the shape n of its Go type, and returns the shape that the value has. It returns
// nil for an absent or unreadable value.
func (m *summary) walk(data []byte, n *Node, needsValue bool, path []string) *Node {
	form, members := m.splitter.Split(data)
	if form == Absent {
		if m.exact && needsValue {
			m.report(m.problem(Null, path))
		}
		return nil
	}
	m.samplePatterns(data, n, members, path)
	if !n.accepts(data, form, members) {
		p := m.problem(Retyped, path)
		p.current, p.OwnDecoder = n.describe(), n.OwnDecoder || n.Key != nil && n.Key.OwnDecoder
		if m.report(p); p.OwnDecoder && m.sampler != nil {
			m.sampler.reject(p)
		}
		return nil
	}
	derived := m.derived[n]
	if derived == nil {
		derived = &Node{Kind: n.Kind, Key: n.Key, Fields: map[string]*Field{}}
		if m.derived[n] = derived; n.Elem != nil {
			derived.Elem = &Node{Kind: Any}
		}
	}
	if n.Kind == Struct {
		m.walkFields(members, n, derived, path)
	} else if n.Elem != nil {
		for member := range members {
			if elem := m.walk(member.Value, n.Elem, n.ElemNeedsValue, path); elem != nil {
				derived.Elem = elem
			}
		}
		if m.complete && n.capacity() < math.MaxInt && count(members) < n.capacity() {
			m.report(m.problem(Lacking, path))
		}
	}
	return derived
}

// samplePatterns passes a value to the sampler if an unmarshal method of the application decodes it. It does the same
// for the keys of a map.
func (m *summary) samplePatterns(data []byte, n *Node, members iter.Seq[Member], path []string) {
	switch {
	case m.sampler == nil:
	case n.OwnDecoder:
		if m.sampler.recordPatterns(decoderKey{n.Kind, m.base.contentType}, data) && n.Zeroes != nil && n.Zeroes(data) {
			p := m.problem(Zeroed, path)
			p.current = n.describe()
			m.sampler.reject(p)
		}
	case n.Key != nil && n.Key.OwnDecoder:
		for member := range members {
			m.sampler.recordPatterns(decoderKey{n.Key.Kind, m.base.contentType}, member.Key)
		}
	}
}

func (m *summary) walkFields(members iter.Seq[Member], n, derived *Node, path []string) {
	var unknown []Member
	filled := make([]string, 0, 16)
	for member := range members {
		unknown = unknown[:min(len(unknown), maxUnknownFields)]
		here := append(path, member.Name)
		field, kept := m.resolved[storedField{n, member.Name}]
		if !kept {
			if field, kept = m.resolve(n, here); kept && field != "" {
				m.resolved[storedField{n, member.Name}] = field
			}
		}
		if kept && field == "" {
			if !upcast.IsAnnotation(member.Name) {
				unknown = append(unknown, member)
			}
			continue
		}
		if derived.Fields[member.Name] == nil {
			derived.Fields[member.Name] = &Field{Node: &Node{Kind: Any}}
		}
		if kept {
			if !slices.Contains(filled, field) {
				filled, m.filled[field] = append(filled, field), true
			} else if m.exact {
				m.report(m.problem(Repeated, here))
			}
			if value := m.walk(member.Value, n.Fields[field].Node, n.Fields[field].NeedsValue, here); value != nil {
				derived.Fields[member.Name].Node = value
			}
		}
	}
	if m.complete && len(unknown) == 0 && len(filled) < len(n.Fields) { // an unknown field explains a missing one better
		for _, name := range n.namesExcept(filled) {
			// An upcaster may take the name, so that no payload of this version can have the field.
			if _, taken := n.renames[name]; n.Fields[name].NeedsValue && !n.Fields[name].Optional && !taken {
				m.report(m.problem(Lacking, append(path, name)))
			}
		}
	}
	for _, member := range unknown {
		form, inner := m.splitter.Split(member.Value)
		fits := func(n *Node) bool { return n.accepts(member.Value, form, inner) }
		// The unknown name may appear in the error only if it is a field name. A nested object may have been written
		// from a map, whose keys are user data. The name counts as a field name if the object is the payload itself, if
		// the object has known fields and one unknown name for each missing field, if its values have different types,
		// or if the name differs from a missing field only in case. The author of a file to import is also told
		// the name if the object has any known field.
		name, unfilled := member.Name, n.namesExcept(filled)
		isField := len(path) == 0 || len(filled) > 0 && (len(unknown) == len(unfilled) || m.chain == nil) ||
			slices.ContainsFunc(filled, func(f string) bool { return !fits(n.Fields[f].Node) }) ||
			slices.ContainsFunc(unfilled, func(f string) bool { return strings.EqualFold(f, name) })
		if !isField || !fieldName.MatchString(name) {
			name = hiddenName
		}
		m.reportDropped(n, append(path, name), len(unknown), unfilled, fits)
	}
}
