package admin

import (
	"fmt"
	"slices"

	"github.com/daybook-go/daybook/internal/saga/flow"
)

// childrenAround returns the children that have started and contain a stored step, innermost first.
func (r *inspection) childrenAround(name string) (children []*flow.Step) {
	for at := r.nesting.Parent(name); r.nesting != nil && at != ""; at = r.nesting.Parent(at) {
		if s := r.step(at); s != nil && s.Kind == flow.KindChild {
			children = append(children, s)
		}
	}
	return children
}

// optionalChildAround returns the child that is left out if a step is given up. It returns "" if the instance
// compensates instead.
func (r *inspection) optionalChildAround(name string) string {
	for _, child := range r.childrenAround(name) {
		if flow.IsOptional(r.progress.Extra, child.Name) {
			return child.Name
		}
	}
	return ""
}

// isDispensable reports whether the instance has left out a step, or can go on without the child around it. Such a step
// is never the cause of a compensation.
func (r *inspection) isDispensable(name string) bool {
	return r.whyLeftOut(name) != "" || r.optionalChildAround(name) != ""
}

// isInStoppedChild reports whether a child around a step compensates.
func (r *inspection) isInStoppedChild(name string) bool {
	return slices.ContainsFunc(r.childrenAround(name), func(c *flow.Step) bool { return c.State == flow.Undoing || c.State == flow.Undone })
}

// isToCome reports whether a declared step may still start, in any child.
func (r *inspection) isToCome(step string) bool {
	i := &flow.Instance{Steps: r.progress.Steps}
	return slices.ContainsFunc(r.nesting.StoredNames(i, step), func(name string) bool { return i.Step(name) == nil && r.nesting.GoesOn(i, name) })
}

// stepsIn returns the stored names of the steps of a child, in the order of the definition. For "", it returns those of
// the process.
func (r *inspection) stepsIn(child string) (names []string) {
	declared, key := flow.SplitItem(child)
	for _, step := range r.progress.Plan {
		outer := r.nesting[step].Step
		if outer != "" && !slices.Contains(r.progress.Plan, outer) { // a group
			outer = r.nesting[outer].Step
		}
		switch {
		case outer != declared:
		case key == "":
			names = append(names, step)
		default:
			names = append(names, flow.ItemStep(step, key))
		}
	}
	return names
}

// childOrder returns the value of [Explanation.ChildOrder].
func (r *inspection) childOrder() map[string][]string {
	if r.nesting == nil {
		return nil
	}
	order := map[string][]string{}
	for _, s := range r.progress.Steps {
		if s.Kind == flow.KindChild {
			order[s.Name] = r.stepsIn(s.Name)
		}
	}
	return order
}

// place sets the fields that say where a step is, and why a child has given up.
func (r *inspection) place(info *StepInfo) {
	if _, _, item := r.nesting.Split(info.Name); item != "" && r.isItem(info.Name) {
		info.Of = r.nesting.Parent(info.Name)
		info.Item = item
	}
	if r.nesting != nil {
		info.Parent = r.nesting.Parent(info.Name)
	}
	if info.Kind == string(flow.KindChild) {
		info.Item = flow.UnescapeKey(info.Item)
		info.Text = r.whyGaveUp(info.Name)
	}
}

// describeBlame returns the value of [StepInfo.LeftOut] for a child.
func describeBlame(cause flow.Blame) string {
	switch {
	case cause.Code == flow.CodeDeadline:
		return "missed its deadline"
	case cause.Outcome == flow.OutcomeFault:
		return "failed"
	}
	return "refused"
}

// whyGaveUp returns a text such as "refused at reserve:acme:tea with code sold_out". It is empty unless the child has begun
// to compensate by itself.
func (r *inspection) whyGaveUp(child string) string {
	cause, ok := flow.GaveUp(r.progress.Extra, child)
	if !ok {
		return ""
	}
	why := describeBlame(cause)
	if why == "refused" && cause.Code != "" {
		return why + " at " + cause.Step + " with code " + cause.Code
	}
	return why + " at " + cause.Step
}

// blamedChild returns the outermost child that has made the instance compensate, or "".
func (r *inspection) blamedChild() string {
	for _, s := range r.progress.Steps {
		cause, ok := flow.GaveUp(r.progress.Extra, s.Name)
		isBlamed := ok && cause.Outcome.At(cause.Step) == r.progress.Extra[flow.OutcomeExtra]
		if isBlamed && !r.isDispensable(s.Name) {
			return s.Name
		}
	}
	return ""
}

// canRefuseInChild reports whether a step can make an optional child give up, whatever the pivot of the process has done.
// That is so until the child has passed a pivot of its own.
func (r *inspection) canRefuseInChild(step string) bool {
	child := r.optionalChildAround(step)
	return child != "" && !slices.ContainsFunc(r.progress.Steps, func(s flow.Step) bool {
		declared, _ := flow.SplitItem(s.Name)
		return r.nesting[declared].Pivot && r.nesting.Parent(s.Name) == child && (s.State == flow.Done || s.State == flow.Skipped)
	})
}

// afterGivingUp returns the clause that says what follows if a step of a process is given up.
func (r *inspection) afterGivingUp(step string) string {
	child := r.optionalChildAround(step)
	if child == "" {
		return "the saga compensates"
	}
	const leftOut = "its child is undone and left out"
	of, _, key := r.nesting.Split(child)
	hasSibling := slices.ContainsFunc(r.progress.Steps, func(s flow.Step) bool {
		return s.Name != child && r.nesting.Parent(s.Name) == of && r.whyLeftOut(s.Name) == ""
	})
	if key == "" || hasSibling || !r.beforePivot() {
		return leftOut
	}
	if outer := r.optionalChildAround(of); outer != "" {
		return leftOut + "; no other remains, so " + sanitize(outer, 100) + " gives up"
	}
	return leftOut + "; no other remains, so the saga compensates"
}

// describePlace returns the clause that names the child around a step. It prefers the item of a saga.Child.
func (r *inspection) describePlace(step string) string {
	children := r.childrenAround(step)
	if len(children) == 0 {
		return ""
	}
	n := slices.IndexFunc(children, func(c *flow.Step) bool {
		_, _, key := r.nesting.Split(c.Name)
		return key != ""
	})
	return " in child " + sanitize(children[max(n, 0)].Name, 100)
}

// formatMembers counts the items of a step, or the children that have it.
func formatMembers(n int, areChildren bool) string {
	switch {
	case !areChildren:
		return formatCount(n, "item")
	case n == 1:
		return "1 child"
	}
	return fmt.Sprintf("%d children", n)
}
