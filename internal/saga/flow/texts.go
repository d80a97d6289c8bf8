package flow

import (
	"regexp"
	"strings"
)

// This file decodes the texts that releases have stored in the steps and the history of instances. They have no column
// for these facts, so the texts must not change, and no other file parses them.

// The fixed parts of history texts.
const (
	ExecutedText    = "carried out"                              // a successful reply
	DeadlinePrefix  = "no outcome within "                       // a timer that ends the wait for a step
	UndoPrefix      = "undoing: "                                // a failure of a step's undo
	RunningPrefix   = "the instance is under way already: "      // an ignored start event
	EndedByHandText = "ending the flow without undoing anything" // an operator's cancellation of a flow that has no reaction to it
)

// IsMissedDeadline reports whether a history entry records that a step has missed its deadline.
func IsMissedDeadline(kind, text string) bool {
	return kind == "timer" && strings.HasPrefix(text, DeadlinePrefix)
}

// IsStepFailure reports whether a history entry records a failure of a step, and not of its undo.
func IsStepFailure(kind, text string) bool {
	return kind == "failed" && !strings.HasPrefix(text, UndoPrefix)
}

// refusalForm captures the state, and then either the rest of a repeated failure, or the code and the reason.
var refusalForm = regexp.MustCompile(`(?s)^(failed|expired|refused)(?:( \d+ times.*)|$|: (.*)| \((.*?)(?:\): (.*)|\)?$))`)

// RefusalOf decodes the text of a step in the state [Refused], which is also stored for a step that failed or expired.
func RefusalOf(text string) (state ReplyState, code, reason string) {
	match := refusalForm.FindStringSubmatch(text)
	switch {
	case match == nil:
		return ReplyRefused, "", text
	case match[2] != "":
		return ReplyState(match[1]), "", PlainCause(text)
	}
	return ReplyState(match[1]), match[4], match[3] + match[5]
}

// CodeDeadline is the code of a step that has missed its deadline.
const CodeDeadline = "missed_deadline"

// CodeOf returns the code in the text of a step, or "" if it has none.
func CodeOf(text string) string {
	if IsMissedDeadline("timer", text) {
		return CodeDeadline
	}
	_, code, _ := RefusalOf(text)
	return code
}

// IsRefusal reports whether the text of a flow's step says that its command was refused. It is false for a text that an
// erasure has replaced, because the command may have had an effect.
func IsRefusal(text string) bool {
	match := refusalForm.FindStringSubmatch(text)
	return match != nil && match[1] == string(ReplyRefused)
}

// singleFailure matches the stored count of a first failure.
var singleFailure = regexp.MustCompile(`^((?:undoing|a buffered input|` + legacyInputName + `|timer \S+) failed) 1 times(?:, at last)?:`)

// storedPhrases maps the openings of stored causes to plainer wording.
var storedPhrases = []struct {
	stored *regexp.Regexp
	plain  string
}{
	{regexp.MustCompile(`^failed \(attempts_exhausted\):`), "every attempt failed:"},
	{regexp.MustCompile(`^` + legacyInputName + ` failed`), "a buffered input failed"},
	{regexp.MustCompile(`^it is undone, and was tried as often as it may be:`), "the step was undone and has no attempts left:"},
	{singleFailure, "$1 once:"},
	{regexp.MustCompile(`^((?:undoing )?failed \d+ times), at last:`), "$1; last error:"},
}

// PlainCause rewords a stored cause for display.
func PlainCause(text string) string {
	for _, phrase := range storedPhrases {
		text = phrase.stored.ReplaceAllString(text, phrase.plain)
	}
	return text
}

// EntryKind returns the kind of a history entry for display. It tells a failed or expired step from a refused one.
func EntryKind(kind, text string) string {
	if kind != string(Refused) {
		return kind
	}
	state, _, _ := RefusalOf(text)
	return string(state)
}

// EntryText rewords the text of a history entry for display beside its [EntryKind]. isReason recognizes the reason with
// which the text of a stuck instance begins.
func EntryText(kind, text string, isReason func(string) bool) string {
	kind = EntryKind(kind, text)
	if text == kind || text == "done" || text == ExecutedText {
		return ""
	}
	if event, ok := strings.CutPrefix(text, RunningPrefix); ok {
		return "the instance is already running: " + event
	}
	if reason, rest, found := strings.Cut(text, ": "); found && isReason(reason) {
		text = rest
	}
	text = singleFailure.ReplaceAllString(text, "$1 once:")
	for _, prefix := range []string{"failed (attempts_exhausted): ", kind + ": ", kind + " "} {
		text = strings.TrimPrefix(text, prefix)
	}
	return text
}
