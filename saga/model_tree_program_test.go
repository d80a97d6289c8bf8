package saga_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/saga"
)

// This file generates random trees of steps for TestTreeModel.

type (
	// treeState is both the state of the process and that of its children.
	treeState struct {
		Key    string
		Parts  map[string]treePart
		Told   map[string]int // how often the OnRefusal of each child was called
		Expiry time.Time
	}
	treePart struct {
		Key    string
		Told   map[string]int
		Expiry time.Time
	}
	treeCommand struct{ Key, Item string }
	treeBegun   struct{}
	treeSignal  struct{ Item string }
	treeVeto    struct{ Item string }
)

var (
	treeEvents = eventstore.NewCatalog(eventstore.TypeOf[treeBegun]("begun"), eventstore.TypeOf[treeSignal]("signal"), eventstore.TypeOf[treeVeto]("veto"))
	// treeItems are the items of every Each, and treeKeys has their form in the names of children.
	treeItems = []string{"a:1", "b%3A/x"}
	treeKeys  = []string{"a%3A1", "b%253A/x"}
	treeNow   = time.Date(2027, 1, 1, 0, 0, 0, 0, time.UTC)
)

// treeNode is what the model knows of a declared step or group.
type treeNode struct {
	name             string
	parent, previous *treeNode // previous is nil in a group
	each, child      bool      // both are set for a Child
}

func (n *treeNode) inChild() bool {
	return n.parent != nil && (n.parent.each || n.parent.inChild())
}

// treeStep is one stored step: a node, the index of its child's key, and that of its item. Either is -1 if there is none.
type treeStep struct {
	*treeNode
	key, item int
}

func (s treeStep) String() string {
	name := s.name
	if s.key >= 0 {
		name += ":" + treeKeys[s.key]
	}
	switch {
	case s.item >= 0 && s.child:
		name += ":" + treeKeys[s.item]
	case s.item >= 0:
		name += ":" + treeItems[s.item]
	}
	return name
}

// lineage returns the step, and all that contain it.
func (s treeStep) lineage() []treeStep {
	switch {
	case s.item >= 0:
		return append([]treeStep{s}, treeStep{s.treeNode, s.key, -1}.lineage()...)
	case s.parent == nil:
		return []treeStep{s}
	case s.parent.each:
		return append([]treeStep{s}, treeStep{s.parent, -1, s.key}.lineage()...)
	}
	return append([]treeStep{s}, treeStep{s.parent, s.key, -1}.lineage()...)
}

// precedes reports whether s must have ended before later starts.
func (s treeStep) precedes(later treeStep) bool {
	for _, around := range later.lineage() {
		for before := around.previous; before != nil; before = before.previous {
			if slices.Contains(s.lineage(), treeStep{before, around.key, -1}) {
				return true
			}
		}
	}
	return false
}

type treeProgram struct {
	*rand.Rand
	nodes []*treeNode
	wait  *treeNode // the only step that treeSignal and treeVeto answer, or nil
}

// steps returns all stored steps that the program can have, by name.
func (p *treeProgram) steps() map[string]treeStep {
	all := map[string]treeStep{}
	for _, n := range p.nodes {
		for key := -1; key < len(treeKeys); key++ {
			for item := -1; item < len(treeItems) && n.inChild() == (key >= 0) && (item < 0 || n.each); item++ {
				all[treeStep{n, key, item}.String()] = treeStep{n, key, item}
			}
		}
	}
	return all
}

// treeLens gives the generator what it needs of a state type.
type treeLens[S any] struct {
	key    func(S) string
	expiry func(S) time.Time
	told   func(S) map[string]int
	child  func(p *treeProgram, at treePlace) saga.Command[S] // nil inside a Child
}

var partLens = treeLens[treePart]{
	key:    func(s treePart) string { return s.Key },
	expiry: func(s treePart) time.Time { return s.Expiry },
	told:   func(s treePart) map[string]int { return s.Told },
}

var stateLens = treeLens[treeState]{
	key:    func(s treeState) string { return s.Key },
	expiry: func(s treeState) time.Time { return s.Expiry },
	told:   func(s treeState) map[string]int { return s.Told },
	child: func(p *treeProgram, at treePlace) saga.Command[treeState] {
		return saga.Child(func(s *treeState) *map[string]treePart { return &s.Parts }, partLens.list(p, at))
	},
}

// treePlace is where a list of steps is.
type treePlace struct {
	parent               *treeNode
	depth                int
	mayPivot, afterPivot bool
}

func (l treeLens[S]) list(p *treeProgram, at treePlace) (steps []saga.Step[S]) {
	var previous *treeNode
	for range 1 + p.IntN(3) {
		n := &treeNode{parent: at.parent, previous: previous}
		s := l.step(p, n, at, false)
		if at.mayPivot && !at.afterPivot && s.Deadline > 0 && s.Each == nil && !s.Optional && p.IntN(2) == 0 {
			s.Pivot, at.afterPivot = true, true
		}
		steps, previous = append(steps, s), n
	}
	return steps
}

func (l treeLens[S]) step(p *treeProgram, n *treeNode, at treePlace, member bool) saga.Step[S] {
	n.name = fmt.Sprint("s", len(p.nodes))
	p.nodes = append(p.nodes, n)
	s := saga.Step[S]{Name: n.name, Optional: p.IntN(3) == 0}
	if p.IntN(12) == 0 {
		s.If = func(S) bool { return false }
	}
	tell := func(state S, item, _ string) S {
		l.told(state)[strings.TrimSuffix(n.name+" "+item, " ")]++
		return state
	}
	withEach := func() {
		n.each = true
		s.Each, s.OnItemRefusal = func(S) []string { return treeItems }, tell
	}
	send := saga.Send(func(state S) (string, treeCommand) { return "x", treeCommand{Key: l.key(state)} })
	sendEach := saga.SendEach(func(state S, item string) (string, treeCommand) { return "x", treeCommand{l.key(state), item} })
	inside := treePlace{parent: n, depth: at.depth + 1, mayPivot: at.afterPivot && s.Optional, afterPivot: at.afterPivot && !s.Optional}
	switch kind := p.IntN(11); {
	case kind < 2 && at.depth < 3:
		n.child = true
		s.OnRefusal = func(state S, code string) S { return tell(state, "", code) }
		s.Steps = l.list(p, inside)
	case kind < 4 && at.depth < 3 && !member && l.child != nil:
		n.child = true
		withEach()
		s.Do = l.child(p, inside)
	case kind == 4 && !member:
		s.Optional = false
		for range 2 {
			s.Together = append(s.Together, l.step(p, &treeNode{parent: n}, at, true))
		}
	case kind == 5 && !member:
		withEach()
		s.Do, s.Undo, s.Deadline = sendEach, sendEach, time.Hour
	case kind <= 7 && p.wait == nil:
		p.wait = n
		s.Do, s.Undo, s.Deadline = saga.Wait[S](), send, time.Hour
		s.Earlier = saga.CountEarlier
		if p.IntN(2) == 0 {
			s.Deadline, s.DeadlineAt = 0, l.expiry
		}
		if !member && !n.inChild() && p.IntN(2) == 0 {
			withEach()
			s.Undo = sendEach
			if !s.Optional {
				s.OnItemRefusal = nil
			}
		}
		s.Succeeded = treeAnswers[S](n, func(e treeSignal) string { return e.Item })
		if !at.afterPivot || s.Optional {
			s.Refused = treeAnswers[S](n, func(e treeVeto) string { return e.Item })
		}
	case kind == 8 && (!at.afterPivot || s.Optional):
		s.Do, s.Undo, s.DeadlineAt = send, send, l.expiry
	default:
		s.Do, s.Undo, s.Deadline, s.Retry.Attempts = send, send, time.Hour, 1+p.IntN(2)
	}
	return s
}

func treeAnswers[S, E any](n *treeNode, item func(E) string) []saga.Answer[S] {
	key := saga.KeyOf(func(saga.Event[E]) string { return "1" })
	if n.each || n.inChild() {
		key = saga.ItemKeyOf(func(e saga.Event[E]) (string, string) { return "1", item(e.Payload) })
	}
	return []saga.Answer[S]{saga.OnKey(key, func(s S, _ saga.Event[E]) S { return s })}
}

func (p *treeProgram) define() saga.Definition {
	expiry := func() time.Time { return treeNow.Add(time.Duration(p.IntN(4)) * time.Hour) } // may have passed
	expiries := []time.Time{expiry(), expiry(), expiry()}
	begin := func(saga.Event[treeBegun]) treeState {
		s := treeState{Parts: map[string]treePart{}, Told: map[string]int{"": 0}, Expiry: expiries[2]}
		for n, key := range treeItems {
			s.Parts[key] = treePart{Key: key, Told: map[string]int{"": 0}, Expiry: expiries[n]}
		}
		return s
	}
	return saga.Define(saga.Process[treeState]{
		Name: "tree", Version: 1, Events: treeEvents, Start: saga.StartOn(begin), Steps: stateLens.list(p, treePlace{mayPivot: true}),
	})
}
