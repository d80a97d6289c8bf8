package flow

import (
	"fmt"
	"strings"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/internal/base/finding"
	"github.com/daybook-go/daybook/internal/ctxvalue/tenancy"
)

// DropCause says why an event that a saga reads has had no effect. Its values are stored.
type DropCause string

// The causes of drops.
const (
	StartDropped    DropCause = "start"     // a run of its key was active
	DelayedDropped  DropCause = "delayed"   // another delayed command had its key
	DelayedMerged   DropCause = "merged"    // an equal delayed command was waiting under its key
	TargetMissing   DropCause = "target"    // its delayed command has neither a key nor a target
	AnswerEarly     DropCause = "early"     // it precedes the start of its key's run
	AnswerUnmatched DropCause = "unmatched" // its key has no run
	AnswerStray     DropCause = "item"      // its run has no such item or child
	EffectLeft      DropCause = "effect"    // a flow may not have undone a command, whose name stands for the type
)

// Stray is an answer that a reaction has dropped with the cause [AnswerStray]. It may have been stored as an early answer.
type Stray struct {
	Type  string
	Event uuid.UUID
}

// The codes of the findings that drops cause.
const (
	CodeStartDropped    = "saga-start-dropped"
	CodeCommandMerged   = "saga-command-merged"
	CodeEffectLeft      = "saga-effect-left"
	CodeAnswerEarly     = "saga-answer-early"
	CodeAnswerUnmatched = "saga-answer-unmatched"
)

// OfStart reports whether the dropped event is a start event.
func (c DropCause) OfStart() bool {
	return c != AnswerEarly && c != AnswerUnmatched && c != AnswerStray && c != EffectLeft && !c.IsGuess()
}

// IsSuspicion reports whether a correct program can have such drops: an answer may concern no instance, and one reminder
// may serve for many events.
func (c DropCause) IsSuspicion() bool { return !c.OfStart() || c == DelayedMerged }

// Finding describes count drops of events of the given types.
func (c DropCause) Finding(saga string, count int64, types ...string) finding.Finding {
	if g, ok := countedGuesses[c]; ok {
		return g.finding(saga, count, types)
	}
	f := finding.Finding{Code: CodeStartDropped, Subject: saga}
	verb := "has dropped"
	var noun, reason string
	switch c {
	case StartDropped:
		noun = "start event"
		reason = "an instance with the same key was running"
		f.Remedy = "give each event its own instance with saga.StartOnEach, or with saga.StartOnKey and a key of its own; then request the dropped work again"
	case DelayedDropped:
		noun = "delayed command"
		reason = "another one had the same key"
		f.Remedy = "give each command a key of its own with saga.KeyedBy, and let Unless return that key; " +
			"it then no longer cancels the commands that already wait, and the dropped ones are not sent"
	case DelayedMerged:
		f.Code = CodeCommandMerged
		noun = "delayed command"
		reason = "an equal one of another event was waiting under the same key"
		f.Remedy = "if each event needs its command, give each a key of its own with saga.KeyedBy, and let Unless return that key"
	case TargetMissing:
		noun = "delayed command"
		reason = "saga.When returned no target"
		f.Remedy = "return a target, or pass saga.KeyedBy; to skip an event, return the zero command"
	case EffectLeft:
		f.Code = CodeEffectLeft
		verb = "may have left"
		noun = "effect"
		reason = "a flow ended as compensated before it heard that a command had run, went on after a failed undo, " +
			"or sent an undo that fits several commands"
		f.Remedy = "check whether the command has left an effect; let the flow await or undo every command before it calls Compensated, " +
			"count only the undos that succeed, and give commands different names if their targets do not tell them apart"
	case AnswerEarly:
		f.Code = CodeAnswerEarly
		noun = "answer"
		reason = "the start event was recorded later"
		f.Remedy = "record the start event first, let it carry what is already known, or " + earlierRemedy +
			", which holds for the first run of a key; `daybook saga answer` delivers an answer to a running instance"
	case AnswerStray:
		f.Code = CodeAnswerUnmatched
		noun = "answer"
		reason = "the instance had no such item, had skipped its step, or held too many early answers"
		f.Remedy = `let saga.ItemKeyOf return an item as Each does, or the key "" for an event that concerns none; the instance's history has each answer`
	default:
		f.Code = CodeAnswerUnmatched
		noun = "answer"
		reason = "no instance had the key"
		f.Remedy = `let saga.KeyOf return the key with which the instance starts, or "" for an event that concerns none`
	}
	if count != 1 {
		noun += "s"
	}
	f.Cause = fmt.Sprintf("saga %q %s %d %s (%s), because %s", saga, verb, count, noun, strings.Join(types, ", "), reason)
	f.Remedy += fmt.Sprintf("; if this is intended, add %q to Config.Accept", f.ID())
	return f
}

// StartDropCause returns the cause with which a reaction of m has dropped a start event whose key is taken.
func StartDropCause(m Machine, fx Effects) DropCause {
	switch {
	case fx.Merged:
		return DelayedMerged
	case m.Kind() == "after":
		return DelayedDropped
	}
	return StartDropped
}

// IgnoredStart reports whether a reaction has ignored a start event of the instance's own key.
func IgnoredStart(m Machine, i *Instance, in Input, fx Effects) bool {
	// An event that reaches an ended run by its cause goes on to start the next run.
	if in.Event == nil || fx.Ignored == 0 || in.Origin != (Origin{}) && i.HasEnded() {
		return false
	}
	key, starts, err := m.Starts(in.Event, in.Payload)
	return err == nil && starts && tenancy.Prefix(i.KeyTenant, key) == i.Key
}
