package shape

import (
	"regexp"
	"slices"
	"strings"
)

// Form is the outermost structure of an encoded value.
type Form int

// The forms of encoded values. Nil and damaged values are Absent.
const (
	Absent Form = iota
	Scalar
	Array
	Object
)

// Member is an element of an array, or a pair of an object. Name is the key if that is text.
type Member struct {
	Name       string
	Key, Value []byte
}

// Splitter is a codec whose payloads can be taken apart without their Go type.
type Splitter interface {
	Split(data []byte) (Form, []Member)
}

// maxUnreadable bounds the unknown names, versions and content types that a survey reports.
const maxUnreadable = 100

var fieldName = regexp.MustCompile(`^[\pL_][\pL\pN_.-]{0,63}$`)

// Survey checks stored payloads against the code, and derives their shapes. The Go types decide whether an object is a
// struct or a map, and a derived shape has only names that the code knows. Memory use therefore depends on the code and
// not on the payloads.
type Survey struct {
	set        Set
	byKey      map[sampleKey]*sample
	samples    []*sample
	unreadable int
	sampler    *Sampler // may be nil
}

type sampleKey struct {
	name, contentType string
	version           int
}

// sample sums up the payloads of one name, version and content type.
type sample struct {
	*reader
	splitter Splitter
	sampler  *Sampler
	opaque   bool
	derived  map[*Node]*Node        // maps a node of the code to the shape of the values that it read
	filled   map[string]bool        // names of the fields that received a value
	resolved map[storedField]string // caches resolve
}

type storedField struct {
	owner *Node
	name  string
}

// Survey returns an empty survey.
func (s Set) Survey() *Survey { return &Survey{set: s, byKey: map[sampleKey]*sample{}} }

// Add inspects a payload with the name, version and content type of e. A redacted payload lacks its encrypted values.
func (s *Survey) Add(e Entry, data []byte, redacted bool) {
	key := sampleKey{e.Name, e.ContentType, max(e.Version, 1)}
	m := s.byKey[key]
	if m == nil {
		m = &sample{reader: s.set.reader(e), derived: map[*Node]*Node{}, filled: map[string]bool{}, resolved: map[storedField]string{}}
		if s.unreadable += len(m.problems); len(m.problems) > 0 && s.unreadable > maxUnreadable {
			return
		}
		m.splitter, _ = m.codec.(Splitter)
		m.sampler = s.sampler
		s.byKey[key], s.samples = m, append(s.samples, m)
	}
	m.opaque = m.opaque || redacted || m.splitter == nil
	if m.splitter != nil {
		m.walk(data, m.root, make([]string, 0, 4))
	}
}

// Problems returns the problems that the payloads showed.
func (s *Survey) Problems() (problems []Problem) {
	for _, m := range s.samples {
		problems = Merge(problems, m.problems...)
	}
	return problems
}

// Entries returns the derived shapes. They hold only the fields that occurred.
func (s *Survey) Entries() (entries []Entry) {
	for _, m := range s.samples {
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
	m := s.byKey[sampleKey{e.Name, e.ContentType, e.Version}]
	return m != nil, m != nil && m.opaque
}

// Filled reports whether a payload of the type had a value for a field of this name, at any depth.
func (s *Survey) Filled(name, field string) bool {
	return slices.ContainsFunc(s.samples, func(m *sample) bool { return m.base.Name == name && m.filled[field] })
}

// accepts reports whether n reads a value, without regard to its fields and elements.
func (n *Node) accepts(data []byte, form Form, members []Member) bool {
	switch {
	case form == Absent:
		return true
	case n.Kind == Struct:
		return form == Object
	case n.Kind == Map:
		return form == Object && !slices.ContainsFunc(members, func(m Member) bool { return !n.Key.accepts(m.Key, Scalar, nil) })
	case n.Elem != nil:
		return form == Array && len(members) <= n.capacity()
	}
	return n.Reads == nil || n.Reads(data)
}

// walk checks a value against n and returns its derived node. It returns nil for an absent or unreadable value.
func (m *sample) walk(data []byte, n *Node, path []string) *Node {
	form, members := m.splitter.Split(data)
	if form == Absent {
		return nil
	}
	m.noteForms(data, n, members, path)
	if !n.accepts(data, form, members) {
		p := m.problem(Retyped, path)
		p.now, p.OwnDecoder = n.describe(), n.OwnDecoder || n.Key != nil && n.Key.OwnDecoder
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
		for _, member := range members {
			if elem := m.walk(member.Value, n.Elem, path); elem != nil {
				derived.Elem = elem
			}
		}
	}
	return derived
}

// noteForms passes a value, or the keys of a map, to the sampler if the application's own decoder reads them.
func (m *sample) noteForms(data []byte, n *Node, members []Member, path []string) {
	switch {
	case m.sampler == nil:
	case n.OwnDecoder:
		if m.sampler.noteForm(decoder{n.Kind, m.base.contentType}, data) && n.Zeroes != nil && n.Zeroes(data) {
			p := m.problem(Zeroed, path)
			p.now = n.describe()
			m.sampler.reject(p)
		}
	case n.Key != nil && n.Key.OwnDecoder:
		for _, member := range members {
			m.sampler.noteForm(decoder{n.Key.Kind, m.base.contentType}, member.Key)
		}
	}
}

func (m *sample) walkFields(members []Member, n, derived *Node, path []string) {
	var unknown []Member
	filled := make([]string, 0, 16)
	for _, member := range members {
		here := append(path, member.Name)
		field, kept := m.resolved[storedField{n, member.Name}]
		if !kept {
			if field, kept = m.resolve(n, here); kept && field != "" {
				m.resolved[storedField{n, member.Name}] = field
			}
		}
		if kept && field == "" {
			unknown = append(unknown, member)
			continue
		}
		if derived.Fields[member.Name] == nil {
			derived.Fields[member.Name] = &Field{Node: &Node{Kind: Any}}
		}
		if kept {
			filled, m.filled[field] = append(filled, field), true
			if value := m.walk(member.Value, n.Fields[field].Node, here); value != nil {
				derived.Fields[member.Name].Node = value
			}
		}
	}
	for _, member := range unknown {
		form, inner := m.splitter.Split(member.Value)
		fits := func(n *Node) bool { return n.accepts(member.Value, form, inner) }
		// A nested object may have been written from a map, whose keys are data. It counts as a struct if it has known
		// fields, and either values of several types or one unknown name for each missing field.
		name, unfilled := member.Name, n.without(filled)
		isField := len(path) == 0 || len(filled) > 0 && len(unknown) == len(unfilled) ||
			slices.ContainsFunc(filled, func(f string) bool { return !fits(n.Fields[f].Node) }) ||
			slices.ContainsFunc(unfilled, func(f string) bool { return strings.EqualFold(f, name) })
		if !isField || !fieldName.MatchString(name) {
			name = withheld
		}
		m.dropped(n, append(path, name), len(unknown), unfilled, fits)
	}
}
