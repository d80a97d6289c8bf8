package flow

import (
	"fmt"
	"strings"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/internal/base/finding"
)

// DropCause says why an event that a saga reads has had no effect. Its values are stored.
type DropCause string

// The causes of drops.
const (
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
	CodeEffectLeft      = "saga-effect-left"
	CodeAnswerUnmatched = "saga-answer-unmatched"
)

// Finding describes count drops of events of the given types. It has no code for a cause that only earlier releases counted.
func (c DropCause) Finding(saga string, count int64, types ...string) finding.Finding {
	if g, ok := countedGuesses[c]; ok {
		return g.finding(saga, count, types)
	}
	f := finding.Finding{Subject: saga, Suspicion: true}
	verb := "has dropped"
	var noun, reason string
	switch c {
	case EffectLeft:
		f.Code = CodeEffectLeft
		verb = "may have left"
		noun = "effect"
		reason = "a flow ended as compensated before it heard that a command had run, went on after a failed undo, " +
			"or sent an undo that fits several commands"
		f.Remedy = "check whether the command has left an effect; let the flow await or undo every command before it calls Compensated, " +
			"count only the undos that succeed, and give commands different names if their targets do not tell them apart"
	case AnswerStray:
		f.Code = CodeAnswerUnmatched
		noun = "answer"
		reason = "the instance had no such item, had skipped its step, or held too many early answers"
		f.Remedy = `let saga.ItemKeyOf return an item as Each does, or the key "" for an event that concerns none; the instance's history has each answer`
	case AnswerUnmatched:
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
