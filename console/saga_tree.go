package console

import (
	"cmp"
	"slices"

	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/saga/admin"
)

func isChild(s admin.StepInfo) bool { return s.Kind == string(flow.KindChild) }

// newSagaView indexes an explanation, which can have 1,000 steps.
func newSagaView(e admin.Explanation) sagaView {
	v := sagaView{Explanation: e, steps: map[string]*admin.StepInfo{}, inside: map[string][]admin.Problem{}}
	for _, list := range [][]admin.StepInfo{e.Done, e.Now, e.Compensated, e.Other} {
		for n := range list {
			v.steps[list[n].Name] = &list[n]
		}
	}
	for _, p := range e.Problems {
		if len(p.Items) == 0 {
			v.indexProblem(p, p.Step)
		}
		for _, item := range p.Items {
			v.indexProblem(p, item)
		}
	}
	return v
}

// indexProblem files the problem of one step under each name that covers the step; see [flow.Nesting.Covers].
func (v sagaView) indexProblem(p admin.Problem, step string) {
	if v.step(step).Parent == "" {
		return
	}
	var names []string
	for at := step; at != ""; at = v.step(at).Parent {
		names = append(names, at, v.declaredStep(at))
	}
	slices.Sort(names)
	for _, name := range slices.Compact(names) {
		if name != step {
			v.inside[name] = append(v.inside[name], admin.Problem{Step: step, Reason: p.Reason, Commands: p.Commands})
		}
	}
}

// advisesInside reports whether an action on a child, or on a step of all children, resolves a problem. An answer or a
// mark for several steps skips those that are only late.
func (v sagaView) advisesInside(verb, named string) bool {
	return slices.ContainsFunc(v.inside[named], func(p admin.Problem) bool {
		return slices.Contains(flow.ActionsIn(p.Commands), verb) && (verb == "retry" || p.Reason != admin.ReasonReplyOverdue)
	})
}

// treeNode is a child, a step or an item in the tree of an instance.
type treeNode struct {
	itemRow
	Name    string // as it is stored
	Nodes   []treeNode
	Omitted int // the number of its items or children that Nodes lacks
	Open    bool
	Stuck   bool

	TimelineURL string // only of a child
}

// hasChildren reports whether a step has started as a child, or has children as its items.
func (v sagaView) hasChildren(step string) bool {
	return isChild(v.step(step)) || slices.ContainsFunc(v.itemsOf(step), isChild)
}

// treeLevel is the argument of the recursive template "tree".
type treeLevel struct {
	Nodes    []treeNode
	Operator bool
	AllURL   string
}

func (l treeLevel) Of(nodes []treeNode) treeLevel {
	l.Nodes = nodes
	return l
}

// Tree returns the steps that have children, with all that is inside them.
func (v sagaView) Tree(operator bool) treeLevel {
	var roots []treeNode
	for _, name := range v.Order {
		if v.hasChildren(name) {
			root := v.treeNode(name)
			root.Open = root.Open || !isChild(v.step(name)) // its children are folded instead
			roots = append(roots, root)
		}
	}
	return treeLevel{Nodes: roots, Operator: operator, AllURL: v.AllItemsURL()}
}

// TimelineURL returns the address of this page with the timeline of one child, or the whole one if child is empty.
func (v sagaView) TimelineURL(child string) string {
	return link("saga", "saga", v.Saga, "key", v.Key, "run", v.Run, "child", child)
}

func (v sagaView) treeNode(name string) treeNode {
	s := v.step(name)
	if s.Name == "" {
		return treeNode{Name: name, itemRow: itemRow{Key: v.declaredStep(name), State: "not started", Tone: "muted"}}
	}
	inside := v.inside[name]
	node := treeNode{Name: name, itemRow: v.itemRow(s), Stuck: v.isStuck(name)}
	node.Key = cmp.Or(s.Item, v.declaredStep(name))
	node.Open = len(inside) > 0 || slices.ContainsFunc(v.Now, func(active admin.StepInfo) bool { return active.Name == name })
	if isChild(s) {
		node.Text = s.Text
		node.TimelineURL = v.TimelineURL(name)
		for _, step := range v.ChildOrder[name] {
			node.Nodes = append(node.Nodes, v.treeNode(step))
		}
		if len(inside) < 2 { // the one step that needs them has its own
			node.Actions = nil
		}
	} else if s.Kind == string(flow.KindEach) {
		v.addItems(&node, v.itemsOf(name))
	}
	if node.Stuck && len(node.Nodes) > 0 && s.LeftOut == "" {
		node.State = "" // the steps inside say more
	}
	return node
}

// addItems adds the items or children of a step to its node. Those that are stuck come first.
func (v sagaView) addItems(node *treeNode, items []admin.StepInfo) {
	if len(items) == 0 {
		return
	}
	var stuck, others []admin.StepInfo
	for _, s := range items {
		if v.isStuck(s.Name) {
			stuck = append(stuck, s)
		} else {
			others = append(others, s)
		}
	}
	if len(stuck) < 2 || !isChild(items[0]) { // the child has the same actions
		node.Actions = nil
	}
	node.State = stateOfItems(items)
	node.Tone = sagaTone(cmp.Or(undoStates[flow.StepState(node.State)], node.State))
	node.Text = v.countItems(items)
	for _, part := range [][]admin.StepInfo{stuck, others} {
		list := shortenItems(v, part, func(s admin.StepInfo) (string, string) { return s.Name, itemState(s) })
		node.Omitted += list.Omitted
		for _, s := range list.Shown {
			node.Nodes = append(node.Nodes, v.treeNode(s.Name))
		}
	}
}

// isStuck reports whether a step of a process with children needs an operator, or anything inside it does.
func (v sagaView) isStuck(name string) bool {
	blocks := func(p admin.Problem) bool { return p.Reason != admin.ReasonRetrying }
	own := func(p admin.Problem) bool { return blocks(p) && (p.Step == name || slices.Contains(p.Items, name)) }
	return slices.ContainsFunc(v.Problems, own) || slices.ContainsFunc(v.inside[name], blocks)
}

// outlineNode is a step of a definition, with the steps of its child.
type outlineNode struct {
	flow.OutlineStep
	Steps []outlineNode
}

// Nest arranges the steps of a definition by their depth.
func (d sagaList) Nest(steps []flow.OutlineStep) (nodes []outlineNode) {
	for len(steps) > 0 {
		end := 1
		for end < len(steps) && steps[end].Depth > steps[0].Depth {
			end++
		}
		nodes = append(nodes, outlineNode{steps[0], d.Nest(steps[1:end])})
		steps = steps[end:]
	}
	return nodes
}
