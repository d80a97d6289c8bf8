package laws

import (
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
}

type sagaProcess struct {
	Name   string
	Steps  []sagaStep
	Orders []sagaOrder
}

// sagaStep is a node of a process. The generator, the builder and the oracle each recurse into Members.
type sagaStep struct {
	Name    string
	Form    sagaForm
	Members []sagaStep
	Items   []string

	Optional, Deadline, Pivot, NoUndo bool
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
)

// sagaFate is what becomes of one piece of work.
type sagaFate string

const (
	sagaSucceeds     sagaFate = "succeeds"
	sagaRecovers     sagaFate = "fails once after its effect"
	sagaIrreversible sagaFate = "succeeds, and refuses its undo"
	sagaRefuses      sagaFate = "refuses before its effect"
	sagaRefusesLate  sagaFate = "refuses after its effect"
	sagaBreaks       sagaFate = "fails for good after its effect"
	sagaIsDown       sagaFate = "fails in every attempt"
	sagaIsSilent     sagaFate = "gets no answer"
)

func (f sagaFate) succeeds() bool {
	return f == sagaSucceeds || f == sagaRecovers || f == sagaIrreversible
}

// sagaMishaps has the fates of each form, apart from a plain success.
var sagaMishaps = map[sagaForm][]sagaFate{
	sagaDecision: {sagaRefuses},
	sagaAnswered: {sagaIsSilent, sagaRefuses},
	sagaWriter:   {sagaRefusesLate, sagaBreaks, sagaRecovers, sagaRefuses},
	sagaCaller:   {sagaRefusesLate, sagaBreaks, sagaIsDown, sagaRecovers, sagaRefuses, sagaIrreversible},
	sagaFunction: {sagaIsDown, sagaBreaks, sagaRecovers, sagaRefuses, sagaIrreversible},
	sagaWait:     {sagaIsSilent},
}

// sagaOrder is the start event and the state of an instance of a process.
type sagaOrder struct {
	Process, ID string
	Fates       map[string]sagaFate // by step and item
}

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

// parts returns the names of a step's pieces of work.
func (s sagaStep) parts() (names []string) {
	if s.Items == nil {
		return []string{s.Name}
	}
	for _, item := range s.Items {
		names = append(names, s.Name+item)
	}
	return names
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
		s.NoUndo = !s.Deadline && rapid.Bool().Draw(t, "no undo")
	}
	if form == sagaAnswered { // every program has a step that can wait for ever
		p.Steps[slices.IndexFunc(p.Steps, func(s sagaStep) bool { return s.Form == form })].Deadline = false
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
			order.Fates[s.parts()[0]] = fate
			p.Orders = append(p.Orders, order)
		}
	}
	return p
}

// mishaps leaves out an exception to the law: a declared error of a pivot without Undo, after an effect outside the store.
func (s sagaStep) mishaps() []sagaFate {
	return slices.DeleteFunc(slices.Clone(sagaMishaps[s.Form]), func(f sagaFate) bool {
		return s.NoUndo && s.Form == sagaCaller && f == sagaRefusesLate
	})
}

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
		if mayHaveItems && form != sagaWait && sagaRarely(t, "each") {
			s.Items = []string{"a", "b", "c"}[:rapid.IntRange(1, 3).Draw(t, "items")]
		}
	}
	return s
}

func sagaDrawOrder(t *rapid.T, p sagaProcess) sagaOrder {
	order := sagaOrder{Process: p.Name, ID: fmt.Sprint(p.Name, len(p.Orders)), Fates: map[string]sagaFate{}}
	for _, s := range sagaLeaves(p.Steps) {
		for _, part := range s.parts() {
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
			s.Fate = rapid.SampledFrom([]sagaFate{sagaRefuses, sagaRefusesLate, sagaBreaks}).Draw(t, "mishap")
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
