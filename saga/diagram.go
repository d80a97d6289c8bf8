package saga

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/daybook-go/daybook/internal/flow"
)

// chart builds a Mermaid flowchart.
type chart struct{ lines []string }

func newChart() *chart { return &chart{lines: []string{"flowchart TD"}} }

func (c *chart) add(format string, args ...any) {
	c.lines = append(c.lines, "  "+fmt.Sprintf(format, args...))
}

func (c *chart) String() string { return strings.Join(c.lines, "\n") + "\n" }

// label joins the non-empty lines into a quoted label.
func label(lines ...string) string {
	parts := slices.DeleteFunc(slices.Clone(lines), func(s string) bool { return s == "" })
	for n := range parts {
		parts[n] = escapeLabel(parts[n])
	}
	return `"` + strings.Join(parts, "<br/>") + `"`
}

// escapeLabel replaces the characters that are special in Mermaid or HTML with numeric entities.
func escapeLabel(text string) string {
	var b strings.Builder
	for _, r := range text {
		if r < ' ' {
			r = ' '
		}
		if strings.ContainsRune("\"#&;<>`\\[]{}()|", r) {
			b.WriteString("#" + strconv.Itoa(int(r)) + ";")
			continue
		}
		b.WriteRune(r)
	}
	return b.String()
}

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

// processChart draws a Process with its forward path and its compensation path.
type processChart struct {
	*chart
	m         *processMachine
	node      map[*stepPlan]string // the node of each step
	undo      map[*stepPlan]string // the node of each step's undo, if it has one
	onRefusal map[*stepPlan]string // the node at which compensation starts if the step is refused
	firstUndo string               // the node at which the longest compensation starts
}

const (
	completedNode   = "completed"
	compensatedNode = "compensated"
)

func (m *processMachine) diagram() string {
	c := &processChart{chart: newChart(), m: m, node: map[*stepPlan]string{}, undo: map[*stepPlan]string{}, onRefusal: map[*stepPlan]string{}}
	for n, s := range m.steps {
		c.node[s] = fmt.Sprintf("s%d", n+1)
		if s.undo.isSet() && !s.afterPivot {
			c.undo[s] = fmt.Sprintf("u%d", n+1)
		}
	}
	c.add("begin([%s])", label(strings.Join(slices.Sorted(maps.Keys(m.starts)), " or ")))
	for n := range m.entries {
		c.drawEntry(n)
	}
	c.add("%s([%s])", completedNode, label("completed", m.completed.name))
	c.drawForward()
	if len(c.undo) > 0 || m.pivot == nil || len(m.steps) > 0 && m.steps[0] != m.pivot || len(m.cancelOn) > 0 {
		c.drawCompensation()
	}
	c.drawCancel()
	return c.String()
}

func (c *processChart) drawEntry(n int) {
	e := c.m.entries[n]
	if !e.group {
		c.drawStep("", e.steps[0])
		return
	}
	title := e.name + ", together"
	if e.cond != nil {
		title += ", if its condition holds"
	}
	c.add("subgraph g%d[%s]", n+1, label(title))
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
	pivot := ""
	if s.pivot {
		shape, pivot = [2]string{"{{", "}}"}, "no way back from here"
	}
	c.add("%s%s%s%s%s", indent, c.node[s], shape[0], label(s.name, s.actionLabel(s.send), condition, optional, s.attemptsLabel(), pivot), shape[1])
}

// actionLabel describes what a step does, or what its undo does.
func (s *stepPlan) actionLabel(command commandPlan) string {
	switch {
	case s.kind == flow.KindEach:
		return command.name + " for each item"
	case s.kind == flow.KindUntil:
		return "pauses until a time"
	case s.kind == flow.KindWait && !command.isSet():
		return "waits up to " + s.deadline.String()
	}
	return command.name
}

// entryNode returns the node or subgraph that arrows to and from entry n attach to.
func (c *processChart) entryNode(n int) string {
	if e := c.m.entries[n]; !e.group {
		return c.node[e.steps[0]]
	}
	return fmt.Sprintf("g%d", n+1)
}

func (c *processChart) drawForward() {
	for n, e := range c.m.entries {
		if n == 0 {
			c.add("begin --> %s", c.entryNode(n))
		}
		to := completedNode
		if n+1 < len(c.m.entries) {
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
	if names := answerNames(s, refused); s.kind != flow.KindWait || names != "" {
		c.add("%s -.->|%s| %s", c.node[s], label(cmp.Or(names, "refused"), result), next)
	}
	if s.kind != flow.KindWait {
		result += " and undone"
	}
	if s.deadline > 0 {
		c.add("%s -.->|%s| %s", c.node[s], label("no outcome within "+s.deadline.String(), result), next)
	}
}

// drawOptionalFailure draws how an optional step before the pivot starts compensation.
func (c *processChart) drawOptionalFailure(s *stepPlan) {
	switch {
	case s.leavesOutFaults():
	case s.kind == flow.KindEach && s.deadline > 0:
		c.add("%s -.->|%s| %s", c.node[s], label("all items are left out"), c.onRefusal[s])
	case s.kind == flow.KindEach:
		c.add("%s -.->|%s| %s", c.node[s], label("all items are left out, or one fails for good"), c.onRefusal[s])
	default:
		c.add("%s -.->|%s| %s", c.node[s], label("fails for good"), cmp.Or(c.undo[s], c.onRefusal[s]))
	}
}

// successLabel describes what completes a step.
func successLabel(s *stepPlan) string {
	text := cmp.Or(answerNames(s, succeeded), "carried out")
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
	if c.m.pivot != nil {
		inTime = "before " + c.m.pivot.name + " is done"
	}
	c.add("cancel([%s])", label(strings.Join(slices.Sorted(maps.Keys(c.m.cancelOn)), " or ")))
	c.add("cancel -.->|%s| %s", label(inTime, "undoes what has started"), c.firstUndo)
	c.add("cancel -.->|%s| late([%s])", label(tooLate), label("too late", c.m.cancelRefused.name))
}

// drawCompensation draws the undo commands, in the order in which they are sent.
func (c *processChart) drawCompensation() {
	to := compensatedNode // the node at which compensation continues after the next undo
	for _, e := range c.m.entries {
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
	c.add("%s([%s])", compensatedNode, label("compensated", c.m.compensated.name))
	for _, s := range c.m.steps {
		if s.afterPivot || s.kind == flow.KindUntil {
			continue
		}
		if s.optional {
			c.drawOptionalFailure(s)
			continue
		}
		text := "refused"
		if names := answerNames(s, refused); names != "" {
			text = names
		}
		if names := answerNames(s, failed); names != "" {
			text += ", or " + names + " once too often"
		}
		if s.kind != flow.KindWait || answerNames(s, refused) != "" {
			c.add("%s -.->|%s| %s", c.node[s], label(text), c.onRefusal[s])
		}
		if s.deadline > 0 {
			target := c.undo[s]
			if target == "" || s.group != "" || s.kind == flow.KindWait { // the other members of a group are undone too; a wait is not
				target = c.onRefusal[s]
			}
			c.add("%s -.->|%s| %s", c.node[s], label("no outcome within "+s.deadline.String()), target)
		}
	}
}

// diagram draws the inputs of a Flow. The effects of its reactions are not known until they run.
func (m *flowMachine) diagram() string {
	c := newChart()
	c.add("begin([%s])", label(strings.Join(slices.Sorted(maps.Keys(m.starts)), " or ")))
	c.add("flow[%s]", label(m.name, "version "+strconv.Itoa(m.version)))
	c.add("begin --> flow")
	for n, eventType := range slices.Sorted(maps.Keys(m.byCause)) {
		c.add("e%d([%s]) -->|%s| flow", n+1, label(eventType), label("caused by its commands"))
	}
	for n, eventType := range slices.Sorted(maps.Keys(m.byKey)) {
		c.add("k%d([%s]) -->|%s| flow", n+1, label(eventType), label("by key"))
	}
	for n, timer := range slices.Sorted(maps.Keys(m.timers)) {
		c.add("t%d((%s)) -->|%s| flow", n+1, label(timer), label("timer"))
	}
	for n, name := range slices.Sorted(maps.Keys(m.calls)) {
		call := m.calls[name]
		c.add("flow --> c%d[%s]", n+1, label(name, callName))
		if len(call.returned) > 0 {
			c.add("c%d -->|%s| flow", n+1, label("result"))
		}
		if len(call.refused) > 0 {
			c.add("c%d -->|%s| flow", n+1, label("refusal"))
		}
		if call.undo != nil {
			c.add("flow -.-> u%d[%s]", n+1, label("undo "+name, callName))
		}
	}
	c.add("flow --> commands[%s]", label("commands"))
	c.add("flow --> ends([%s])", label("completed or compensated"))
	return c.String()
}

func (m *afterMachine) diagram() string {
	c := newChart()
	spread := ""
	if m.spread > 0 {
		spread = "and up to " + m.spread.String()
	}
	c.add("begin([%s]) --> wait((%s))", label(slices.Sorted(maps.Keys(m.starts))...), label(m.delay.String(), spread))
	name := ""
	if m.when.payload != nil {
		name = m.when.payload.Name()
	}
	c.add("wait --> send[%s]", label(name))
	for n, eventType := range slices.Sorted(maps.Keys(m.keys)) {
		c.add("wait -->|%s| not%d([%s])", label(eventType), n+1, label("not sent"))
	}
	return c.String()
}

func (m *reactorMachine) diagram() string {
	c := newChart()
	n := 0
	for e, eventType := range m.types {
		c.add("e%d([%s])", e+1, label(eventType))
		if m.callType != "" {
			c.add("e%d --> c[%s]", e+1, label(callName))
		}
		for _, t := range m.when[eventType] {
			n++
			name := "any number of commands"
			if !t.multiple && t.payload != nil {
				name = t.payload.Name()
			}
			c.add("e%d --> c%d[%s]", e+1, n, label(name))
		}
	}
	return c.String()
}
