package laws

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"pgregory.net/rapid"
)

// The keys of children and items. Without escaping, some pairs of a key and an item would have the same stored name.
var (
	sagaChildKeys = []string{"x:a", "x", "x%3Aa"}
	sagaItemKeys  = []string{"a:a", "a", "%"}
)

// sagaMaxDepth is the greatest number of children around a step.
const sagaMaxDepth = 3

// sagaPlace says which steps are valid in a list.
type sagaPlace struct {
	depth      int
	inChild    bool // of a saga.Child
	afterPivot bool
	mayPivot   bool
}

// sagaTreeDrawer draws the steps of one process.
type sagaTreeDrawer struct {
	t        *rapid.T
	steps    int
	channels int
	leaps    int // the steps so far that can wait for their deadline
	// mishaps has the fates of each step's work, apart from a plain success.
	mishaps map[string][]sagaFate
}

// sagaDrawTree returns a process with children, one of whose first steps has a form.
func sagaDrawTree(t *rapid.T, form sagaForm) sagaProcess {
	d := &sagaTreeDrawer{t: t, mishaps: map[string][]sagaFate{}}
	p := sagaProcess{Name: "tree-" + string(form)}
	root := sagaPlace{mayPivot: true}
	if d.flip("a step first") {
		p.Steps = append(p.Steps, d.drawStep(root, false))
	}
	p.Steps = append(p.Steps, d.drawParent(root, form))
	p.Steps = append(p.Steps, d.drawList(root)...)
	d.drawOrders(&p)
	return p
}

// sagaDrawCommittedTree returns a process that starts after its pivot: its first step is an optional child with a pivot.
func sagaDrawCommittedTree(t *rapid.T) sagaProcess {
	d := &sagaTreeDrawer{t: t, mishaps: map[string][]sagaFate{}}
	first := d.newStep(sagaSequence)
	first.Optional = true
	inside := sagaPlace{depth: 1, inChild: d.flip("children")}
	if inside.inChild {
		first.Form, first.Items = sagaChildren, sagaChildKeys[:2]
	}
	first.Members = []sagaStep{d.drawLeaf(inside, false, false), d.drawLeaf(inside, false, true)}
	p := sagaProcess{Name: "tree-committed", AfterPivot: true, Steps: []sagaStep{first, d.drawLeaf(sagaPlace{afterPivot: true}, false, false)}}
	d.drawOrders(&p)
	for n := range p.Orders {
		p.Orders[n].Cancel = ""
	}
	return p
}

func (d *sagaTreeDrawer) flip(label string) bool { return rapid.Bool().Draw(d.t, label) }

// drawList returns a sequence. Where it may, it usually has a pivot, and more steps after that.
func (d *sagaTreeDrawer) drawList(at sagaPlace) (steps []sagaStep) {
	hasPivot := at.mayPivot && !sagaRarely(d.t, "no pivot")
	before := rapid.IntRange(0, 1).Draw(d.t, "steps")
	if !hasPivot {
		before++
	}
	for range before {
		steps = append(steps, d.drawStep(at, false))
	}
	if !hasPivot {
		return steps
	}
	steps = append(steps, d.drawLeaf(at, false, true))
	at.afterPivot = true
	if at.depth == 0 {
		steps = append(steps, d.drawParent(at, d.drawParentForm(at, false)))
	}
	if d.flip("a last step") {
		steps = append(steps, d.drawStep(at, false))
	}
	return steps
}

func (d *sagaTreeDrawer) drawStep(at sagaPlace, inGroup bool) sagaStep {
	const enough = 12 // steps; more would only slow the test down
	if at.depth == sagaMaxDepth || d.steps > enough || d.flip("leaf") {
		return d.drawLeaf(at, inGroup, false)
	}
	return d.drawParent(at, d.drawParentForm(at, inGroup))
}

func (d *sagaTreeDrawer) drawParentForm(at sagaPlace, inGroup bool) sagaForm {
	switch {
	case inGroup, d.flip("sequence"):
		return sagaSequence
	case at.inChild, d.flip("together"):
		return sagaTogether
	}
	return sagaChildren
}

func (d *sagaTreeDrawer) newStep(form sagaForm) sagaStep {
	d.steps++
	return sagaStep{Name: fmt.Sprint("s", d.steps), Form: form, If: sagaRarely(d.t, "if")}
}

// drawParent returns a step with members.
func (d *sagaTreeDrawer) drawParent(at sagaPlace, form sagaForm) sagaStep {
	s := d.newStep(form)
	if form == sagaTogether {
		s.Members = append(s.Members, d.drawParent(at, sagaSequence), d.drawStep(at, true))
		return s
	}
	s.Optional = d.flip("optional") || at.afterPivot && d.flip("optional after the pivot")
	if form == sagaChildren {
		s.Items = sagaChildKeys[:rapid.IntRange(2, 3).Draw(d.t, "children")]
	}
	s.Members = d.drawList(sagaPlace{
		depth: at.depth + 1, inChild: at.inChild || form == sagaChildren,
		afterPivot: at.afterPivot && !s.Optional, mayPivot: at.afterPivot && s.Optional,
	})
	return s
}

func (d *sagaTreeDrawer) drawLeaf(at sagaPlace, inGroup, pivot bool) sagaStep {
	forms := []sagaForm{sagaFunction, sagaDecision, sagaCaller, sagaAnswered, sagaWriter}
	if d.channels < len(sagaChannels) && d.flip("by key") {
		forms = []sagaForm{sagaTransfer, sagaReported, sagaWait}
	}
	s := d.newStep(rapid.SampledFrom(forms).Draw(d.t, "form"))
	byKey := s.waits() || s.Form == sagaReported
	s.Pivot = pivot
	s.Optional = !pivot && sagaRarely(d.t, "optional")
	s.Deadline = s.waits() || d.flip("deadline")
	s.Harmless = s.mayBeHarmless() && d.flip("nothing to undo")
	s.NoUndo = pivot && !s.Deadline && !byKey && d.flip("no undo")
	if !pivot && !inGroup && !(byKey && at.inChild) && d.flip("each") {
		s.Items = sagaItemKeys[:rapid.IntRange(1, 3).Draw(d.t, "items")]
	}
	mustSucceed := at.afterPivot && !s.Optional
	if s.Deadline && (s.waits() || !mustSucceed) && d.flip("deadline at") {
		s.DeadlineAt = time.Duration(d.leaps)*sagaLeap + 2*time.Hour // later than any step before it can end
	}
	if byKey || s.Form == sagaAnswered {
		d.leaps++
	}
	if byKey {
		s.Channel, s.Vetoed = d.channels, !mustSucceed
		d.channels++
	}
	mishaps := s.mishaps()
	if s.Vetoed {
		mishaps = append(mishaps, sagaRefuses)
	}
	if s.waits() && !mustSucceed {
		mishaps = append(mishaps, sagaIsLate, sagaRelents, sagaRetracts)
		if s.DeadlineAt > 0 {
			mishaps = append(mishaps, sagaOvertakes)
		}
	}
	d.mishaps[s.Name] = mishaps
	return s
}

// sagaMishap is a fate of one piece of work, or of a whole step.
type sagaMishap struct {
	work string
	fate sagaFate
}

// listMishaps returns all that can happen to some steps, apart from successes.
func (d *sagaTreeDrawer) listMishaps(steps []sagaStep) (all []sagaMishap) {
	sagaVisit(steps, "", func(s sagaStep, key string) bool {
		for _, work := range s.parts(key) {
			for _, fate := range d.mishaps[s.Name] {
				all = append(all, sagaMishap{work, fate})
			}
		}
		if s.If {
			all = append(all, sagaMishap{s.Name + key, sagaIsSkipped})
		}
		if s.DeadlineAt > 0 {
			all = append(all, sagaMishap{s.Name + key, sagaIsOverdue})
		}
		return true
	})
	return all
}

// drawOrders adds orders with up to three mishaps, of which some are cancelled.
func (d *sagaTreeDrawer) drawOrders(p *sagaProcess) {
	add := func(cancel sagaMoment, mishaps ...sagaMishap) {
		o := sagaOrder{Process: p.Name, ID: fmt.Sprint(p.Name, len(p.Orders)), Fates: map[string]sagaFate{}, Cancel: cancel, Strays: d.flip("strays")}
		if d.flip("signals at rest") {
			o.Signals = sagaAtRest
		} else if d.flip("signals before") {
			o.Signals = sagaBefore
		}
		for _, m := range mishaps {
			o.Fates[m.work] = m.fate
		}
		p.Orders = append(p.Orders, o)
	}
	add(sagaAfterwards)
	all := d.listMishaps(p.Steps)
	for _, cancel := range []sagaMoment{"", "", "", "", "", "", "", "", sagaAtOnce, sagaAfterwards} {
		add(cancel, d.pick(all, 1+len(p.Orders)%3)...)
	}
	pivot := slices.IndexFunc(p.Steps, func(s sagaStep) bool { return s.Pivot })
	if pivot < 0 {
		pivot = len(p.Steps)
	}
	silences := slices.DeleteFunc(d.listMishaps(p.Steps[:pivot]), func(m sagaMishap) bool { return m.fate != sagaIsSilent && m.fate != sagaIsLate })
	if len(silences) > 0 {
		add(sagaAtRest, d.pick(silences, 1)...)
	}
}

// pick returns n mishaps. It draws bits, because the other generators of rapid prefer the first elements.
func (d *sagaTreeDrawer) pick(all []sagaMishap, n int) (picked []sagaMishap) {
	for range n {
		index := 0
		for range 10 {
			index *= 2
			if d.flip("mishap") {
				index++
			}
		}
		picked = append(picked, all[index%len(all)])
	}
	return picked
}

// sagaOutline describes steps in one line each.
func sagaOutline(steps []sagaStep, indent string) string {
	var text strings.Builder
	for _, s := range steps {
		members := s.Members
		s.Members = nil
		fmt.Fprintf(&text, "%s%+v\n%s", indent, s, sagaOutline(members, indent+"  "))
	}
	return text.String()
}
