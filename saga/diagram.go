package saga

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
)

// chart builds a Mermaid flowchart.
type chart struct{ lines []string }

func newChart() *chart { return &chart{lines: []string{"flowchart TD"}} }

func (c *chart) add(format string, args ...any) {
	c.lines = append(c.lines, "  "+fmt.Sprintf(format, args...))
}

// indentFrom indents the lines from index first.
func (c *chart) indentFrom(first int) {
	for n := first; n < len(c.lines); n++ {
		c.lines[n] = "  " + c.lines[n]
	}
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
	from := ""
	if m.from != nil {
		from = afterEventTime
	}
	c.add("begin([%s]) --> wait((%s))", label(slices.Sorted(maps.Keys(m.starts))...), label(m.delay.String(), from, spread))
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
