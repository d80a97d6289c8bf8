package laws

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"pgregory.net/rapid"
)

// sagaProgram is a generated application with its input. It is plain data, so that a child process can run it.
type sagaProgram struct {
	Tenants   []string // one empty name in a store without tenants
	Queued    bool     // local steps are off
	Processes []sagaProcess
	Flows     []sagaScript

	ViewInterval time.Duration
	Planted      sagaFault
}

// sagaFault takes a cure out of a program, by a declaration that is false. The law must then fail.
type sagaFault string

const (
	sagaUndoesBlindly    sagaFault = "a step that has stored nothing is undone"
	sagaPresumesNoEffect sagaFault = "a vague refusal counts as having had no effect"
	sagaDropsStarts      sagaFault = "a second start is dropped"
	sagaEndsOverEffects  sagaFault = "a flow ends over an effect"
	sagaDropsEarlier     sagaFault = "an answer from before the start is dropped"
	sagaChangesKeys      sagaFault = "each attempt has another key"
)

type sagaProcess struct {
	Name   string
	Steps  []sagaStep
	Orders []sagaOrder
	// AfterPivot is set if all steps count as after the pivot.
	AfterPivot bool
}

// sagaStep is a node of a process. The generator, the builder and the oracle each recurse into Members.
type sagaStep struct {
	Name    string
	Form    sagaForm
	Members []sagaStep
	Items   []string // of Each, or the keys of the children
	Channel int      // the index in sagaChannels of the events that answer it by key
	// DeadlineAt is the time of the deadline after the start of the order. If it is zero, the deadline is a duration.
	DeadlineAt time.Duration

	Optional, Deadline, Pivot, NoUndo bool
	If                                bool // the order decides whether it is skipped
	Vetoed                            bool // an event can refuse it
	Harmless                          bool // it has NothingToUndo, so its effect may stand
}

// sagaForm is the kind of a step, or the form of its handler.
type sagaForm string

const (
	sagaDecision sagaForm = "decision" // a daybook.Command
	sagaAnswered sagaForm = "answered" // the same, in a step with Succeeded
	sagaWriter   sagaForm = "writer"   // a handler that appends twice
	sagaCaller   sagaForm = "caller"   // a handler that calls the provider
	sagaFunction sagaForm = "function" // a saga.Call of the provider
	sagaWait     sagaForm = "wait"
	sagaPause    sagaForm = "pause"
	sagaTogether sagaForm = "together"

	// Only trees have these forms.
	sagaReported sagaForm = "reported" // a daybook.Command whose event answers by key
	sagaTransfer sagaForm = "transfer" // a wait for an event that reports an effect, with an undo
	sagaSequence sagaForm = "sequence" // Steps
	sagaChildren sagaForm = "children" // a saga.Child
)

// sagaFate is what becomes of one piece of work.
type sagaFate string

const (
	sagaSucceeds     sagaFate = "succeeds"
	sagaIsFree       sagaFate = "succeeds without an event"
	sagaRetracts     sagaFate = "is approved, and then rejected"
	sagaRelents      sagaFate = "is rejected, and then approved"
	sagaRecovers     sagaFate = "fails once after its effect"
	sagaIrreversible sagaFate = "succeeds, and refuses its undo"
	sagaRefuses      sagaFate = "refuses before its effect"
	sagaRefusesLate  sagaFate = "refuses after its effect"
	sagaIsVague      sagaFate = "refuses after an effect outside the store, and does not say so"
	sagaIsInvalid    sagaFate = "fails its validation"
	sagaPanicsEarly  sagaFate = "panics in its validation"
	sagaBreaks       sagaFate = "fails for good after its effect"
	sagaIsDown       sagaFate = "fails in every attempt"
	sagaIsSilent     sagaFate = "gets no answer"
	sagaIsLate       sagaFate = "is answered after all deadlines"
	sagaOvertakes    sagaFate = "is answered after its DeadlineAt, before the timer fires"

	// These are fates of a whole step, with all its items.
	sagaIsSkipped sagaFate = "is skipped"
	sagaIsOverdue sagaFate = "starts after its deadline"
)

func (f sagaFate) succeeds() bool {
	return f == sagaSucceeds || f == sagaRecovers || f == sagaIrreversible || f == sagaIsFree || f == sagaRetracts
}

// refusesEarly reports whether the work is refused before it can have an effect.
func (f sagaFate) refusesEarly() bool {
	return f == sagaRefuses || f == sagaIsInvalid || f == sagaRelents
}

// sagaMishaps has the fates of each form, apart from a plain success.
var sagaMishaps = map[sagaForm][]sagaFate{
	sagaDecision: {sagaIsFree, sagaRefuses, sagaIsDown, sagaIsInvalid, sagaPanicsEarly},
	sagaAnswered: {sagaIsSilent, sagaRefuses, sagaIsDown},
	sagaWriter:   {sagaRefusesLate, sagaBreaks, sagaRecovers, sagaRefuses},
	sagaCaller:   {sagaIsVague, sagaIsInvalid, sagaBreaks, sagaIsDown, sagaRecovers, sagaRefuses, sagaIrreversible},
	sagaFunction: {sagaIsDown, sagaBreaks, sagaRecovers, sagaRefuses, sagaIrreversible},
	sagaWait:     {sagaIsSilent},
	sagaReported: {sagaIsSilent},
	sagaTransfer: {sagaIsSilent},
}

// sagaOrder is the start event and the state of an instance of a process. A copy with a Key is the state of a child.
type sagaOrder struct {
	Process, ID string
	Fates       map[string]sagaFate // by step, key and item; work that it lacks succeeds
	Cancel      sagaMoment          // when the customer cancels, if at all
	Signals     sagaMoment          // when the answers by key arrive that are not late; at once by default
	Strays      bool                // answers also arrive for an unknown item
	Twice       bool                // a second start event follows the first at once

	// The run sets these fields.
	Start time.Time
	Key   string
	Parts map[string]sagaOrder
	Heard []string // the work that OnRefusal, OnItemRefusal or the fold of a refusal has reported
}

func (o sagaOrder) fate(work string) sagaFate { return cmp.Or(o.Fates[work], sagaSucceeds) }

// sagaMoment is a time at which the test appends events.
type sagaMoment string

const (
	sagaBefore     sagaMoment = "before"       // ahead of the start event
	sagaAtOnce     sagaMoment = "at once"      // behind the start event
	sagaAtRest     sagaMoment = "at rest"      // when only time can advance the order, before any deadline
	sagaAfterLeap  sagaMoment = "after a leap" // when time has passed, and its timers have yet to fire
	sagaAfterwards sagaMoment = "after timers" // when all timers have fired
)

// sagaScript is the start event of a flow, which interprets it.
type sagaScript struct {
	ID    string
	Deaf  bool         // the flow has no ReactReply, and sends one wave
	Retry bool         // a later reaction replaces each command that is refused
	Hasty bool         // the first command that goes wrong ends the flow, which undoes only what it has heard
	Waves [][]sagaSend // the commands of each sending reaction
}

type sagaSend struct {
	Name, To string
	Fate     sagaFate
}

// parts returns the names of a step's pieces of work. key is that of the child around the step, or empty.
func (s sagaStep) parts(key string) (names []string) {
	if s.Items == nil {
		return []string{s.Name + key}
	}
	for _, item := range s.Items {
		names = append(names, s.Name+key+item)
	}
	return names
}

func (s sagaStep) waits() bool { return s.Form == sagaWait || s.Form == sagaTransfer }

// mayBeHarmless reports whether the step has a deadline, and a form that can miss it.
func (s sagaStep) mayBeHarmless() bool {
	return s.Deadline && (s.Form == sagaAnswered || s.Form == sagaReported)
}

// sagaVisit calls visit for each step, and once for each child for the steps of a Child. It passes over the members of a
// step if visit returns false.
func sagaVisit(steps []sagaStep, key string, visit func(s sagaStep, key string) bool) {
	for _, s := range steps {
		switch {
		case !visit(s, key):
		case s.Form == sagaChildren:
			for _, child := range s.Items {
				sagaVisit(s.Members, child, visit)
			}
		default:
			sagaVisit(s.Members, key, visit)
		}
	}
}

func sagaLeaves(steps []sagaStep) (leaves []sagaStep) {
	for _, s := range steps {
		if s.Members == nil {
			leaves = append(leaves, s)
		}
		leaves = append(leaves, sagaLeaves(s.Members)...)
	}
	return leaves
}

func sagaDrawProgram(t *rapid.T) sagaProgram {
	p := sagaProgram{Tenants: []string{""}, Queued: sagaRarely(t, "queued")}
	p.ViewInterval = drawViewInterval(t)
	if sagaRarely(t, "tenants") {
		p.Tenants = []string{"acme", "globex"}
	}
	// Every program has every form, because an App takes longer to start than to run.
	for _, form := range []sagaForm{sagaAnswered, sagaWriter, sagaCaller, sagaFunction} {
		p.Processes = append(p.Processes, sagaDrawProcess(t, form))
	}
	for n := range 10 {
		p.Flows = append(p.Flows, sagaDrawScript(t, fmt.Sprint("flow", n)))
	}
	for _, form := range []sagaForm{sagaChildren, sagaTogether} {
		p.Processes = append(p.Processes, sagaDrawTree(t, form))
	}
	p.Processes = append(p.Processes, sagaDrawCommittedTree(t))
	return p
}

func sagaRarely(t *rapid.T, label string) bool {
	return rapid.Bool().Draw(t, label) && rapid.Bool().Draw(t, label+" again")
}

// sagaDrawProcess returns a process with at least one step of a form.
func sagaDrawProcess(t *rapid.T, form sagaForm) sagaProcess {
	p := sagaProcess{Name: string(form)}
	forms := []sagaForm{sagaTogether, sagaDecision, sagaCaller, sagaAnswered, sagaFunction, sagaWriter, sagaWait, sagaPause}
	chosen := append(rapid.SliceOfNDistinct(rapid.SampledFrom(forms), 1, 3, rapid.ID).Draw(t, "forms"), form)
	for n, form := range rapid.Permutation(chosen).Draw(t, "order") {
		p.Steps = append(p.Steps, sagaDrawStep(t, fmt.Sprint("s", n), form, true))
	}
	if s := &p.Steps[rapid.IntRange(0, len(p.Steps)-1).Draw(t, "pivot")]; s.Members == nil && s.Items == nil && !s.Optional {
		s.Pivot = true
		s.NoUndo = !s.Deadline && !s.Harmless && rapid.Bool().Draw(t, "no undo")
	}
	if form == sagaAnswered { // every program has a step that can wait for ever
		s := &p.Steps[slices.IndexFunc(p.Steps, func(s sagaStep) bool { return s.Form == form })]
		s.Deadline, s.Harmless = false, false
	}
	// One order is left to chance. Each of the others has a certain mishap in one step.
	p.Orders = append(p.Orders, sagaDrawOrder(t, p))
	for _, s := range sagaLeaves(p.Steps) {
		mishaps := s.mishaps()
		if s.Form != form && len(mishaps) > 0 {
			mishaps = []sagaFate{rapid.SampledFrom(mishaps).Draw(t, "mishap")}
		}
		for _, fate := range mishaps {
			order := sagaDrawOrder(t, p)
			order.Fates[s.parts("")[0]] = fate
			p.Orders = append(p.Orders, order)
		}
	}
	return p
}

func (s sagaStep) mishaps() []sagaFate { return slices.Clone(sagaMishaps[s.Form]) }

func sagaDrawStep(t *rapid.T, name string, form sagaForm, mayHaveItems bool) sagaStep {
	s := sagaStep{Name: name, Form: form}
	switch form {
	case sagaPause:
	case sagaTogether:
		forms := rapid.SampledFrom([]sagaForm{sagaFunction, sagaAnswered, sagaCaller, sagaDecision, sagaWriter})
		for n, form := range rapid.SliceOfN(forms, 2, 3).Draw(t, "members") {
			s.Members = append(s.Members, sagaDrawStep(t, fmt.Sprint(name, "m", n), form, false))
		}
	default:
		s.Optional = rapid.Bool().Draw(t, "optional")
		s.Deadline = form == sagaWait || rapid.Bool().Draw(t, "deadline")
		s.Harmless = s.mayBeHarmless() && rapid.Bool().Draw(t, "nothing to undo")
		if mayHaveItems && form != sagaWait && sagaRarely(t, "each") {
			s.Items = []string{"a", "b", "c"}[:rapid.IntRange(1, 3).Draw(t, "items")]
		}
	}
	return s
}

func sagaDrawOrder(t *rapid.T, p sagaProcess) sagaOrder {
	order := sagaOrder{Process: p.Name, ID: fmt.Sprint(p.Name, len(p.Orders)), Fates: map[string]sagaFate{}, Twice: sagaRarely(t, "twice")}
	if sagaRarely(t, "signals before") {
		order.Signals = sagaBefore
	}
	for _, s := range sagaLeaves(p.Steps) {
		for _, part := range s.parts("") {
			order.Fates[part] = sagaSucceeds
			if mishaps := s.mishaps(); len(mishaps) > 0 && sagaRarely(t, "unlucky") && rapid.Bool().Draw(t, "unlucky") {
				order.Fates[part] = rapid.SampledFrom(mishaps).Draw(t, "mishap")
			}
		}
	}
	return order
}

func sagaDrawScript(t *rapid.T, id string) sagaScript {
	send := rapid.Custom(func(t *rapid.T) sagaSend {
		s := sagaSend{Name: "pay", To: rapid.SampledFrom([]string{"ann", "bob", "cy"}).Draw(t, "to"), Fate: sagaSucceeds}
		if sagaRarely(t, "another name") {
			s.Name = "tell"
		}
		if sagaRarely(t, "unlucky") {
			s.Fate = rapid.SampledFrom([]sagaFate{sagaRefuses, sagaIsVague, sagaBreaks}).Draw(t, "mishap")
		} else if sagaRarely(t, "irreversible") {
			s.Fate = sagaIrreversible
		}
		return s
	})
	script := sagaScript{
		ID: id, Deaf: sagaRarely(t, "deaf"), Retry: rapid.Bool().Draw(t, "retry"),
		Waves: rapid.SliceOfN(rapid.SliceOfN(send, 1, 5), 1, 2).Draw(t, "waves"),
	}
	script.Hasty = !script.Deaf && !script.Retry && rapid.Bool().Draw(t, "hasty")
	return script
}
