package saga

import (
	"cmp"
	"slices"
	"strings"

	"github.com/daybook-go/daybook/internal/saga/flow"
)

// sequence is a compiled list of steps: those of a process, or of one of its children.
type sequence struct {
	entries []*entryPlan
	steps   []*stepPlan          // in order, including the members of groups
	byName  map[string]*stepPlan // the steps without Each, by their declared names
	each    map[string]*stepPlan // the steps with Each
	groups  map[string]bool
	pivot   *stepPlan // nil if there is none
	parent  *stepPlan // the step that has the list, or nil
	part    *partPlan // of the Child around the list, or nil

	startsAfterPivot bool // see [Process.startsAfterPivot]

	// These fields describe one child of an instance; see [sequence.childOf].
	name     string // the stored name of the child; empty for the process
	key      string // the escaped key of the Child around it
	givingUp string // what follows if it gives up, such as "compensates"
}

func newSequence(parent *stepPlan, part *partPlan) *sequence {
	return &sequence{
		byName: map[string]*stepPlan{}, each: map[string]*stepPlan{}, groups: map[string]bool{},
		parent: parent, part: part, givingUp: "compensates",
	}
}

// split returns the declared name and the item of a stored step. ok is false if the step has the key of another child.
func (q *sequence) split(name string) (step, item string, ok bool) {
	step, item = flow.SplitItem(name)
	if q.part == nil {
		return step, item, true
	}
	key, item := flow.SplitItem(item)
	return step, item, key == q.key
}

// declared returns the declaration of a stored step of this sequence. All items of a step share one. It returns nil for
// what has no command, answer or steps of its own: a group, and the entry of a step with Each. It also does so for a
// final command, and for the steps inside a child.
func (q *sequence) declared(name string) *stepPlan {
	switch step, item, ok := q.split(name); {
	case !ok:
		return nil
	case item != "":
		return q.each[step]
	default:
		return q.byName[step]
	}
}

// plan is like declared, but gives each item its own plan.
func (q *sequence) plan(name string) *stepPlan {
	step := q.declared(name)
	if _, item, _ := q.split(name); step != nil && item != "" {
		return step.forItem(item)
	}
	return step
}

// withEach returns the step with Each whose own entry has a stored name, or nil.
func (q *sequence) withEach(name string) *stepPlan {
	if step, item, ok := q.split(name); ok && item == "" {
		return q.each[step]
	}
	return nil
}

// owns reports whether a stored name is that of a step, item or group of this sequence.
func (q *sequence) owns(name string) bool {
	step, _, ok := q.split(name)
	return ok && (q.byName[step] != nil || q.each[step] != nil || q.groups[step])
}

// hasChildIn reports whether the group with a stored name has a member that is a child.
func (q *sequence) hasChildIn(group string) bool {
	return group != "" && slices.ContainsFunc(q.steps, func(s *stepPlan) bool { return s.group == group && s.child != nil })
}

// childOf returns the sequence of a step or item that is a child. Its steps have their stored names, and its functions
// take and return the state of the instance.
func (q *sequence) childOf(step *stepPlan) *sequence {
	c := *step.child
	c.name = step.name
	c.key = cmp.Or(step.item, q.key)
	c.givingUp = q.givingUp
	if step.optional {
		c.givingUp = "leaves out " + step.name
	}
	if c.part == nil {
		return &c
	}
	b := binding{part: c.part, key: flow.UnescapeKey(c.key), suffix: flow.ItemStep("", c.key)}
	return c.copied(b.step, b.entry)
}

// copied returns a sequence with other steps and entries. The functions return changed copies.
func (q *sequence) copied(step func(stepPlan) *stepPlan, entry func(entryPlan) *entryPlan) *sequence {
	c := *q
	c.entries = nil
	c.steps = nil
	c.pivot = nil
	c.byName = map[string]*stepPlan{}
	c.each = map[string]*stepPlan{}
	for _, original := range q.entries {
		e := entry(*original)
		e.steps = nil
		for _, s := range original.steps {
			copied := step(*s)
			e.steps = append(e.steps, copied)
			c.add(s.name, copied)
		}
		c.entries = append(c.entries, e)
	}
	return &c
}

// add adds a step under its declared name.
func (q *sequence) add(name string, step *stepPlan) {
	q.steps = append(q.steps, step)
	if step.kind == flow.KindEach {
		q.each[name] = step
	} else {
		q.byName[name] = step
	}
	if step.pivot {
		q.pivot = step
	}
}

// stepTree indexes the steps of a process at every depth. Inside a [Child], the functions of its plans take a part, and
// their names lack the key.
type stepTree struct {
	all           []*stepPlan          // in order; a child precedes its steps
	steps         map[string]*stepPlan // by their declared names
	names         []string             // of all steps and groups, in order
	nesting       flow.Nesting
	storedNesting string // the value of [flow.NestingExtra]
	hasParts      bool   // some step is a Child
}

// declared is [sequence.declared] for a stored step at any depth.
func (t *stepTree) declared(name string) *stepPlan {
	base, _, item := t.nesting.Split(name)
	if step := t.steps[base]; step != nil && (item != "") == (step.kind == flow.KindEach) {
		return step
	}
	return nil
}

// declares reports whether a stored name is that of a step, an item or a group.
func (t *stepTree) declares(name string) bool {
	base, _, item := t.nesting.Split(name)
	return t.declared(name) != nil || item == "" && slices.Contains(t.names, base)
}

// childAround returns the stored name of the innermost child that contains a stored step, or "".
func (t *stepTree) childAround(name string) string {
	for t.nesting != nil && name != "" {
		name = t.nesting.Parent(name)
		if step := t.declared(name); step != nil && step.child != nil {
			return name
		}
	}
	return ""
}

// pathOf returns the name of a declared step, preceded by those of the children around it, as in "seller/label".
func (t *stepTree) pathOf(step string) string {
	path := []string{step}
	for e := t.nesting[step]; e.Step != ""; e = t.nesting[e.Step] {
		if t.steps[e.Step] != nil { // otherwise it is a group
			path = slices.Insert(path, 0, e.Step)
		}
	}
	return strings.Join(path, pathSeparator)
}

// ChangedNesting reports whether the children or their steps have changed since an instance began. extra is the map
// Instance.Extra. App checks that at startup.
func (t *stepTree) ChangedNesting(extra map[string]string) bool {
	return extra[flow.NestingExtra] != t.storedNesting
}
