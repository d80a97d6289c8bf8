package shape

import (
	"slices"
	"strconv"
	"strings"
)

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

// successors returns the new types that can read a removed type. If one of them has the same Go type, it returns only
// that one.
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

func (r *reader) compare(stored, now *Node, path []string, visited map[[2]*Node]bool) {
	switch fit := fitOf(stored, now); {
	case fit != always:
		p := r.problem(Retyped, path)
		p.stored, p.now, p.Unsure = stored.describe(), now.describe(), fit == sometimes
		r.report(p)
		return
	case visited[[2]*Node{stored, now}] || now.Kind == Any:
		return
	}
	visited[[2]*Node{stored, now}] = true
	if stored.Elem != nil && now.Elem != nil {
		r.compare(stored.Elem, now.Elem, path, visited)
	}
	var filled, unknown []string
	for _, name := range stored.names() {
		switch field, kept := r.resolve(now, append(path, name)); {
		case now.renumbered(name, kept):
			r.report(r.problem(Renumbered, append(path, name)))
		case !kept:
		case field == "":
			unknown = append(unknown, name)
		default:
			filled = append(filled, field)
			r.compare(stored.Fields[name].Node, now.Fields[field].Node, append(path, name), visited)
		}
	}
	for _, name := range unknown {
		r.dropped(now, append(path, name), len(unknown), now.without(filled), func(n *Node) bool { return fitOf(stored.Fields[name].Node, n) == always })
	}
}

// renumbered reports whether a numbered field's label has moved to another number, or its dropped number is in use.
func (n *Node) renumbered(stored string, kept bool) bool {
	_, label, _ := strings.Cut(stored, " ")
	if !strings.HasPrefix(stored, "#") || kept && n.Fields[stored] != nil {
		return false
	}
	if !kept {
		return n.field(stored) != ""
	}
	return slices.ContainsFunc(n.names(), func(name string) bool { return strings.HasSuffix(name, " "+label) })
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
func fitOf(stored, now *Node) fit {
	from, to := stored.Kind, now.Kind
	switch {
	case stored.Key != nil && now.Key != nil:
		return fitOf(stored.Key, now.Key)
	case from == to, from == Any, to == Any, widens(from, to),
		from == "string" && to == "bytes", strings.HasPrefix(from, Text) && to == "string":
		return always
	case stored.Elem != nil && now.Elem != nil && from != Map && to != Map:
		if stored.capacity() <= now.capacity() {
			return always
		}
		return sometimes
	case strings.HasPrefix(from, Binary) && to == "string": // decodes, but not to the value's text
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
