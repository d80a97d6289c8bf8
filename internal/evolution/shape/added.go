package shape

import (
	"fmt"
	"slices"
	"strings"

	"github.com/daybook-go/daybook/internal/evolution/upcast"
)

// Undeclared returns a problem for each new field that does not say what old code does without it. recorded has the
// shapes that earlier releases have declared.
//
// A field is new until a release has had it without the tag oldcode:"wait", so that tag cannot vanish by accident. No
// field of a new type or version is new, because old code does not read such a payload at all.
func (s Scope) Undeclared(recorded ...Entry) (problems []Problem) {
	if s.Partial || s.Kind == State {
		return nil
	}
	for _, e := range s.Entries() {
		earlier := slices.DeleteFunc(slices.Clone(recorded), func(r Entry) bool { return r.Name != e.Name || r.Version != e.Version })
		if len(earlier) == 0 || slices.Contains(s.Calls, e.Name) {
			continue
		}
		if !slices.ContainsFunc(earlier, func(r Entry) bool { return r.ContentType == e.ContentType }) {
			e.ContentType = earlier[len(earlier)-1].ContentType // the codec has changed, and may name the fields differently
		}
		var stored []*Node
		for _, r := range earlier {
			if r.ContentType == e.ContentType && r.Shape != nil {
				stored = append(stored, r.Shape)
			}
		}
		if r := s.reader(e); r.root != nil {
			r.findUndeclared(stored, r.root, nil, map[[3]*Node]bool{})
			problems = append(problems, r.problems...)
		}
	}
	return problems
}

// ReadsWhole reports whether the code has every field of a recorded shape, apart from those with oldcode:"wait".
func (s Set) ReadsWhole(e Entry) bool {
	return !slices.ContainsFunc(s.Compare(e), func(p Problem) bool {
		return p.Change == Newer || p.Change == Dropped && !e.Shape.waitsFor(p.path)
	})
}

// waitsFor reports whether the field at a path has the tag oldcode:"wait".
func (n *Node) waitsFor(path []string) bool {
	if n == nil || len(path) == 0 {
		return false
	}
	if f := n.Fields[path[0]]; f != nil {
		return len(path) == 1 && f.OldCode == upcast.Wait || f.Node.waitsFor(path[1:])
	}
	return n.Elem != n && n.Elem.waitsFor(path)
}

// findUndeclared compares the fields of current with those that earlier releases have had in its place.
func (r *reader) findUndeclared(stored []*Node, current *Node, path []string, visited map[[3]*Node]bool) {
	stored = slices.DeleteFunc(stored, func(n *Node) bool { return n == nil || (n.Kind == Struct) != (current.Kind == Struct) })
	if len(stored) == 0 || visited[[3]*Node{current, stored[0], stored[len(stored)-1]}] {
		return
	}
	visited[[3]*Node{current, stored[0], stored[len(stored)-1]}] = true
	if current.Elem != nil {
		var elems []*Node
		for _, n := range stored {
			elems = append(elems, n.Elem)
		}
		r.findUndeclared(elems, current.Elem, path, visited)
	}
	for _, name := range current.fieldNames() {
		var before []*Node
		declared, here := current.Fields[name].OldCode != "", append(slices.Clip(path), name)
		for _, n := range stored {
			old := Node{Fields: n.Fields, IgnoreCase: current.IgnoreCase}
			if f := n.Fields[old.field(name)]; f != nil {
				before, declared = append(before, f.Node), declared || f.OldCode != upcast.Wait
			}
		}
		if !declared {
			p := r.base
			p.Change, p.path, p.waited = Undeclared, here, len(before) > 0
			r.report(p)
		}
		r.findUndeclared(before, current.Fields[name].Node, here, visited)
	}
}

func (p Problem) explainUndeclared(subject string) (cause, remedy string) {
	cause = fmt.Sprintf("%s: field %q of %s is new, so a process of an earlier release would drop it", subject, joinPath(p.path...), p.goType)
	if p.waited {
		cause = fmt.Sprintf("%s: field %q of %s no longer says that earlier releases must wait for it", subject, joinPath(p.path...), p.goType)
	}
	if _, label, numbered := strings.Cut(p.Field(), " "); numbered && strings.HasPrefix(p.Field(), "#") {
		return cause, fmt.Sprintf("pass EncodedAs(protobuf.OldCode{Wait: []string{%q}}.Codec()) to its TypeOf if old code must leave "+
			"such an event to new code, or list the field under Ignore if old code is right without it", label)
	}
	return cause, "tag it `oldcode:\"wait\"` if old code must leave such a payload to new code, or `oldcode:\"ignore\"` if old code is right without it"
}
