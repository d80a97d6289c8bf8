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
)

// Stray is an answer that a reaction has dropped with the cause [AnswerStray]. It may have been stored as an early answer.
type Stray struct {
	Type  string
	Event uuid.UUID
}

// CodeAnswerUnmatched is the code of the finding that drops cause.
const CodeAnswerUnmatched = "saga-answer-unmatched"

// Finding describes count drops of events of the given types. It has no code for a cause that only earlier releases counted.
func (c DropCause) Finding(saga string, count int64, types ...string) finding.Finding {
	f := finding.Finding{Subject: saga, Suspicion: true}
	var reason string
	switch c {
	case AnswerStray:
		f.Code = CodeAnswerUnmatched
		reason = "the instance had no such item, had skipped its step, or held too many early answers"
		f.Remedy = `let saga.ItemKeyOf return an item as Each does, or the key "" for an event that concerns none; the instance's history has each answer`
	case AnswerUnmatched:
		f.Code = CodeAnswerUnmatched
		reason = "no instance had the key"
		f.Remedy = `let saga.KeyOf return the key with which the instance starts, or "" for an event that concerns none`
	}
	noun := "answer"
	if count != 1 {
		noun += "s"
	}
	f.Cause = fmt.Sprintf("saga %q has dropped %d %s (%s), because %s", saga, count, noun, strings.Join(types, ", "), reason)
	f.Remedy += fmt.Sprintf("; if this is intended, add %q to Config.Accept", f.ID())
	return f
}
