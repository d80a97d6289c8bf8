package flow

import "strings"

// A child is a sequence of steps inside the instance of a process. It has an entry of [KindChild] in the progress, and its
// steps have entries of their own. Inside a saga.Child, the names of those end in the child's key:
//
//	seller             the step with Each
//	seller:acme        one of its children
//	label:acme         a step of that child
//	reserve:acme:tea   an item of another step of that child

// The entries of Instance.Extra for children. They are stored.
const (
	// NestingExtra holds the [Nesting] with which an instance began. It is absent if the process has no children.
	NestingExtra = "nesting:"
	// gaveUpExtra plus the name of a child holds its [Blame], in lines.
	gaveUpExtra = "gave up:"
)

var (
	keyEscaper   = strings.NewReplacer("%", "%25", itemSeparator, "%3A")
	keyUnescaper = strings.NewReplacer("%25", "%", "%3A", itemSeparator)
)

// EscapeKey returns the form that the key of a child has in stored names.
func EscapeKey(key string) string { return keyEscaper.Replace(key) }

// UnescapeKey reverses [EscapeKey].
func UnescapeKey(stored string) string { return keyUnescaper.Replace(stored) }

// Enclosure says which step or group directly contains a declared step.
type Enclosure struct {
	Step    string
	PerItem bool // Step is a saga.Child
	Pivot   bool // the enclosed step is the pivot of that child
}

// Nesting has the enclosure of each declared step that has one. It is nil for a process without children.
type Nesting map[string]Enclosure

// The marks in [NestingExtra]. memberSeparator stands where a saga.Child has itemSeparator.
const (
	memberSeparator = "/"
	pivotMark       = "!"
)

// Encode returns the value of [NestingExtra], which has a word such as "seller:label" or "book/hotel" for each enclosed
// step. That of a pivot ends in "!". order has the names of all steps and groups.
func (n Nesting) Encode(order []string) string {
	var words []string
	for _, step := range order {
		e, enclosed := n[step]
		if e.Pivot {
			step += pivotMark
		}
		switch {
		case e.PerItem:
			words = append(words, e.Step+itemSeparator+step)
		case enclosed:
			words = append(words, e.Step+memberSeparator+step)
		}
	}
	return strings.Join(words, " ")
}

// NestingOf returns the nesting of the instance with this map Instance.Extra.
func NestingOf(extra map[string]string) Nesting {
	if extra[NestingExtra] == "" {
		return nil
	}
	n := Nesting{}
	for word := range strings.FieldsSeq(extra[NestingExtra]) {
		word, pivot := strings.CutSuffix(word, pivotMark)
		if outer, step, ok := strings.Cut(word, itemSeparator); ok {
			n[step] = Enclosure{Step: outer, PerItem: true, Pivot: pivot}
		} else if outer, step, ok := strings.Cut(word, memberSeparator); ok {
			n[step] = Enclosure{Step: outer, Pivot: pivot}
		}
	}
	return n
}

// HasKey reports whether a declared step is inside a saga.Child, at any depth.
func (n Nesting) HasKey(step string) bool { return n.ChildStep(step) != "" }

// Split returns the parts of a stored name: the declared step, the escaped key of the saga.Child around it, and the item
// of the step's own Each. The item of a saga.Child is the escaped key of one of its children.
func (n Nesting) Split(name string) (step, key, item string) {
	step, item = SplitItem(name)
	if n.HasKey(step) {
		key, item = SplitItem(item)
	}
	return step, key, item
}

// Parent returns the stored name of the step, group or child that directly contains a stored step, or "".
func (n Nesting) Parent(name string) string {
	step, key, item := n.Split(name)
	if item == "" {
		step = n[step].Step
	}
	if step == "" || key == "" {
		return step
	}
	return ItemStep(step, key)
}

// Covers reports whether an operator's name for several steps stands for a stored step. It does for all that is inside
// the named step, group or child. A declared name also stands for that step in every child.
func (n Nesting) Covers(named, name string) bool {
	for at := name; at != "" && named != name; at = n.Parent(at) {
		if step, _ := SplitItem(at); named == at || named == step {
			return true
		}
	}
	return false
}

// Blame says why a process, or a child by itself, has begun to compensate.
type Blame struct {
	Outcome Outcome // for a child, a refusal or a fault
	Step    string  // the stored name of the innermost step that was given up
	Code    string  // what the OnRefusal of the child gets
}

// GiveUp records why a child compensates.
func (i *Instance) GiveUp(child string, c Blame) {
	i.Extra[gaveUpExtra+child] = string(c.Outcome) + "\n" + c.Step + "\n" + c.Code
}

// GaveUp reports whether the map Instance.Extra has a cause for a child. One that its parent has stopped has none.
func GaveUp(extra map[string]string, child string) (c Blame, _ bool) {
	stored, ok := extra[gaveUpExtra+child]
	outcome, rest, _ := strings.Cut(stored, "\n")
	c.Outcome = Outcome(outcome)
	c.Step, c.Code, _ = strings.Cut(rest, "\n")
	return c, ok
}

// ItemRouter is a [Machine] whose answers can name an item or a child.
type ItemRouter interface {
	// NamedItem returns the stored name of the step that an event answers by key and item. ok is false if no answer of its
	// type has an item. The name is empty if the event's item cannot be that of any step.
	NamedItem(part EventPart) (step string, ok bool, _ error)
}
