package browse

import (
	"cmp"
	"slices"
	"time"
)

// Node is one entry of a causation tree.
type Node struct {
	// Kind is "event", "command" (asynchronous, or from a saga) or "message" (any other outbox message).
	Kind string `json:"kind"`
	ID   string `json:"id"`
	// Parent is the ID of the node above. It is the CausationID if that is in the trace. Otherwise a saga's command
	// follows the event that started the saga, and other nodes are roots.
	Parent      string    `json:"parent,omitempty"`
	Depth       int       `json:"depth"`
	CausationID string    `json:"causation_id,omitempty"`
	Type        string    `json:"type"`
	At          time.Time `json:"at"`
	Target      string    `json:"target,omitempty"` // a command's addressee, or a message's topic
	Event       *Event    `json:"event,omitempty"`
	Step        *Step     `json:"sent_by,omitempty"`
	// Note marks a command that succeeded but has no events in an incomplete trace.
	Note string `json:"note,omitempty"`

	origin string // the event that started the command's saga
}

// Level is Depth, limited so that indentation fits on a screen.
func (n *Node) Level() int { return min(n.Depth, 16) }

// Step is the saga step that sent a command, and the command's result.
type Step struct {
	Saga      string `json:"saga"`
	Key       string `json:"key"`
	Run       int    `json:"run"` // 0 for a reactor
	Name      string `json:"step"`
	Direction string `json:"direction"`
	State     string `json:"state"`
	Reason    string `json:"reason,omitempty"`
}

// Label names the step, or its compensation.
func (s *Step) Label() string {
	if s.Direction == "undo" {
		return "undo " + s.Name
	}
	return s.Name
}

type tree struct {
	all  []*Node
	byID map[string]*Node
}

func (t *tree) add(n *Node) *Node {
	t.all, t.byID[n.ID] = append(t.all, n), cmp.Or(t.byID[n.ID], n)
	return n
}

// depthFirst returns every node once. Applications can set any causation ID, so there may be cycles.
func (t *tree) depthFirst() []*Node {
	slices.SortStableFunc(t.all, func(a, b *Node) int { return a.At.Compare(b.At) })
	children := map[*Node][]*Node{}
	for _, n := range t.all {
		parent := cmp.Or(t.byID[n.CausationID], t.byID[n.origin])
		children[parent] = append(children[parent], n)
	}
	ordered, seen := []*Node{}, map[*Node]bool{}
	var visit func(nodes []*Node, parent string, depth int)
	visit = func(nodes []*Node, parent string, depth int) {
		for _, n := range nodes {
			if !seen[n] {
				seen[n], n.Parent, n.Depth = true, parent, depth
				ordered = append(ordered, n)
				visit(children[n], n.ID, depth+1)
			}
		}
	}
	visit(slices.Concat(children[nil], t.all), "", 0)
	return ordered
}
