package flow

// The functions in this file read the progress of an instance without its definition.

// ChildStep returns the declared step with the saga.Child around a declared step, or "" if there is none.
func (n Nesting) ChildStep(step string) string {
	for e := n[step]; e.Step != ""; e = n[e.Step] {
		if e.PerItem {
			return e.Step
		}
	}
	return ""
}

// GoesOn reports whether nothing around a step of a running instance has ended, was skipped or is being undone.
func (n Nesting) GoesOn(i *Instance, name string) bool {
	for at := n.Parent(name); at != ""; at = n.Parent(at) {
		switch s := i.Step(at); {
		case s == nil, s.State == Waiting:
		case s.Kind == KindEach && s.State == Refused: // an operator can have an invalid list made again
		default:
			return false
		}
	}
	return true
}

// StoredNames returns the names that a declared step has, or will have, in the children that have started. It returns
// the declared name if the step is in no saga.Child, or if that has no children yet.
func (n Nesting) StoredNames(i *Instance, step string) (names []string) {
	if outer := n.ChildStep(step); outer != "" {
		for k := range i.Steps {
			if of, key := SplitItem(i.Steps[k].Name); of == outer && key != "" {
				names = append(names, ItemStep(step, key))
			}
		}
	}
	if len(names) == 0 {
		return []string{step}
	}
	return names
}
