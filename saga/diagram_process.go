package saga

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/daybook-go/daybook/internal/saga/flow"
)

// answerNames lists the event types that report outcome o for a step, in sorted order.
func answerNames(s *stepPlan, o outcome) string {
	var names []string
	for eventType, a := range s.answers {
		if a.outcome == o {
			names = append(names, eventType)
		}
	}
	slices.Sort(names)
	return strings.Join(names, " or ")
}

func (s *stepPlan) attemptsLabel() string {
	switch {
	case s.retry.Forever:
		return "tried without end"
	case s.retry.Attempts > 1:
		return fmt.Sprintf("%d attempts", s.retry.Attempts)
	}
	return ""
}

// processChart draws the steps of a Process or of a child, with their forward path and their compensation path.
type processChart struct {
	*chart
	m         *processMachine
	seq       *sequence
	prefix    string               // of the names of its nodes
	node      map[*stepPlan]string // the node of each step
	undo      map[*stepPlan]string // the node of each step's undo, if it has one
	onRefusal map[*stepPlan]string // the node at which compensation starts if the step is refused
	firstUndo string               // the node at which the longest compensation starts
}

const (
	beginNode       = "begin"
	completedNode   = "completed"
	compensatedNode = "compensated"
)

func newProcessChart(on *chart, m *processMachine, q *sequence, prefix string) *processChart {
	c := &processChart{chart: on, m: m, seq: q, prefix: prefix, node: map[*stepPlan]string{}, undo: map[*stepPlan]string{}, onRefusal: map[*stepPlan]string{}}
	for n, s := range q.steps {
		c.node[s] = fmt.Sprintf("%ss%d", prefix, n+1)
		if (s.undo.isSet() || s.child != nil) && !s.afterPivot {
			c.undo[s] = fmt.Sprintf("%su%d", prefix, n+1)
		}
	}
	return c
}

func (m *processMachine) diagram() string {
	c := newProcessChart(newChart(), m, m.root, "")
	c.drawSteps(label(strings.Join(slices.Sorted(maps.Keys(m.starts)), " or ")), label("completed", m.completed.name))
	if c.canCompensate() || len(m.cancelOn) > 0 {
		c.drawCompensation(label("compensated", m.compensated.name))
	}
	c.drawCancel()
	c.drawChildren()
	return c.String()
}

// canCompensate reports whether the chart needs a compensation path.
func (c *processChart) canCompensate() bool {
	steps := c.seq.steps
	return len(c.undo) > 0 || len(steps) == 0 || !steps[0].pivot && !steps[0].afterPivot
}

// drawSteps draws the forward path between two nodes with the given labels.
func (c *processChart) drawSteps(begin, end string) {
	c.add("%s([%s])", c.prefix+beginNode, begin)
	for n := range c.seq.entries {
		c.drawEntry(n)
	}
	c.add("%s([%s])", c.prefix+completedNode, end)
	c.drawForward()
}

// drawChildren draws the steps of each child in a subgraph, which a line connects to the child's node.
func (c *processChart) drawChildren() {
	for _, s := range c.seq.steps {
		if s.child == nil {
			continue
		}
		inside := newProcessChart(c.chart, c.m, s.child, c.node[s]+"_")
		c.add("subgraph %ssteps[%s]", inside.prefix, label(s.name+": "+s.actionLabel(s.send)))
		first := len(c.lines)
		inside.drawSteps(label(s.name+" starts"), label(s.name+" is done"))
		if inside.canCompensate() {
			inside.drawCompensation(label(s.name + " is undone"))
		}
		inside.drawChildren()
		c.indentFrom(first)
		c.add("end")
		c.add("%s -.- %ssteps", c.node[s], inside.prefix)
	}
}

func (c *processChart) drawEntry(n int) {
	e := c.seq.entries[n]
	if !e.group {
		c.drawStep("", e.steps[0])
		return
	}
	title := e.name + ", together"
	if e.cond != nil {
		title += ", if its condition holds"
	}
	c.add("subgraph %s[%s]", c.entryNode(n), label(title))
	for _, s := range e.steps {
		c.drawStep("  ", s)
	}
	c.add("end")
}

func (c *processChart) drawStep(indent string, s *stepPlan) {
	condition := ""
	if s.cond != nil {
		condition = "if its condition holds"
	}
	optional := ""
	if s.optional {
		optional = "optional"
	}
	shape := [2]string{"[", "]"}
	if s.child != nil {
		shape = [2]string{"[[", "]]"}
	}
	pivot := ""
	if s.pivot {
		shape, pivot = [2]string{"{{", "}}"}, "no way back from here"
	}
	c.add("%s%s%s%s%s", indent, c.node[s], shape[0], label(s.name, s.actionLabel(s.send), condition, optional, s.attemptsLabel(), pivot), shape[1])
}

// actionLabel describes what a step does, or what its undo does.
func (s *stepPlan) actionLabel(command commandPlan) string {
	text := command.name
	switch {
	case s.does == flow.KindChild:
		text = "its steps"
	case s.kind == flow.KindUntil:
		text = "pauses until a time"
	case s.does == flow.KindWait && !command.isSet():
		text = "waits up to " + s.deadlineLabel()
	}
	if s.kind == flow.KindEach {
		text += " for each item"
	}
	return text
}

// entryNode returns the node or subgraph that arrows to and from entry n attach to.
func (c *processChart) entryNode(n int) string {
	if e := c.seq.entries[n]; !e.group {
		return c.node[e.steps[0]]
	}
	return fmt.Sprintf("%sg%d", c.prefix, n+1)
}

func (c *processChart) drawForward() {
	for n, e := range c.seq.entries {
		if n == 0 {
			c.add("%s --> %s", c.prefix+beginNode, c.entryNode(n))
		}
		to := c.prefix + completedNode
		if n+1 < len(c.seq.entries) {
			to = c.entryNode(n + 1)
		}
		text := "all are done"
		if !e.group {
			text = successLabel(e.steps[0])
		}
		c.add("%s -->|%s| %s", c.entryNode(n), label(text), to)
		for _, s := range e.steps {
			if s.optional {
				c.drawLeftOut(s, to)
			}
		}
	}
}

// drawLeftOut draws how the process reaches the node next without an optional step or item.
func (c *processChart) drawLeftOut(s *stepPlan, next string) {
	result := "left out"
	if s.kind == flow.KindEach {
		result = "the item is left out"
	}
	if names := answerNames(s, refused); s.does != flow.KindWait || names != "" {
		c.add("%s -.->|%s| %s", c.node[s], label(cmp.Or(names, refusalLabel(s)), result), next)
	}
	if s.does != flow.KindWait {
		result += " and undone"
	}
	if s.hasDeadline() {
		c.add("%s -.->|%s| %s", c.node[s], label("no outcome within "+s.deadlineLabel(), result), next)
	}
}

// drawOptionalFailure draws how an optional step before the pivot starts compensation.
func (c *processChart) drawOptionalFailure(s *stepPlan) {
	switch {
	case s.leavesOutFaults(), s.kind == flow.KindChild:
	case s.kind == flow.KindEach && (s.hasDeadline() || s.child != nil):
		c.add("%s -.->|%s| %s", c.node[s], label("all items are left out"), c.onRefusal[s])
	case s.kind == flow.KindEach:
		c.add("%s -.->|%s| %s", c.node[s], label("all items are left out, or one fails for good"), c.onRefusal[s])
	default:
		c.add("%s -.->|%s| %s", c.node[s], label("fails for good"), cmp.Or(c.undo[s], c.onRefusal[s]))
	}
}

// refusalLabel describes how a step without Refused events ends the forward path.
func refusalLabel(s *stepPlan) string {
	if s.child != nil {
		return "gives up, and undoes its steps"
	}
	return "refused"
}

// successLabel describes what completes a step.
func successLabel(s *stepPlan) string {
	text := cmp.Or(answerNames(s, succeeded), "carried out")
	if s.child != nil {
		text = "done"
	}
	switch s.kind {
	case flow.KindEach:
		return text + ", for all items"
	case flow.KindUntil:
		return "the time has come"
	}
	return text
}

// drawCancel draws the two results of a request to cancel.
func (c *processChart) drawCancel() {
	if len(c.m.cancelOn) == 0 {
		return
	}
	inTime, tooLate := "before all steps are done", "afterwards"
	if c.seq.pivot != nil {
		inTime = "before " + c.seq.pivot.name + " is done"
	}
	c.add("cancel([%s])", label(strings.Join(slices.Sorted(maps.Keys(c.m.cancelOn)), " or ")))
	c.add("cancel -.->|%s| %s", label(inTime, "undoes what has started"), c.firstUndo)
	c.add("cancel -.->|%s| late([%s])", label(tooLate), label("too late", c.m.cancelRefused.name))
}

// drawCompensation draws the undo commands, in the order in which they are sent. end labels the last node.
func (c *processChart) drawCompensation(end string) {
	to := c.prefix + compensatedNode // the node at which compensation continues after the next undo
	for _, e := range c.seq.entries {
		// All members of a group are undone in sequence, whichever of them was refused.
		before := to
		for _, s := range e.steps {
			if u := c.undo[s]; u != "" {
				c.add("%s[/%s/]", u, label("undo "+s.name, s.actionLabel(s.undo)))
				c.add("%s --> %s", u, to)
				to = u
			} else if s.nothingToUndo != "" {
				c.add("n%s>%s]", c.node[s], label("nothing to undo", s.nothingToUndo))
				c.add("%s -.- n%s", c.node[s], c.node[s])
			}
		}
		for _, s := range e.steps {
			if c.onRefusal[s] = before; e.group || s.kind == flow.KindEach {
				c.onRefusal[s] = to
			}
		}
	}
	c.firstUndo = to
	c.add("%s([%s])", c.prefix+compensatedNode, end)
	for _, s := range c.seq.steps {
		if s.afterPivot || s.kind == flow.KindUntil {
			continue
		}
		if s.optional {
			c.drawOptionalFailure(s)
			continue
		}
		text := refusalLabel(s)
		if names := answerNames(s, refused); names != "" {
			text = names
		}
		if names := answerNames(s, failed); names != "" {
			text += ", or " + names + " once too often"
		}
		if s.does != flow.KindWait || answerNames(s, refused) != "" {
			c.add("%s -.->|%s| %s", c.node[s], label(text), c.onRefusal[s])
		}
		if s.hasDeadline() {
			target := c.undo[s]
			if target == "" || s.group != "" || s.does == flow.KindWait { // the other members of a group are undone too; a wait is not
				target = c.onRefusal[s]
			}
			c.add("%s -.->|%s| %s", c.node[s], label("no outcome within "+s.deadlineLabel()), target)
		}
	}
}
