package store

import (
	"encoding/json"
	"strconv"
	"strings"

	"github.com/daybook-go/daybook/internal/flow"
)

// ConsumerVersion is the version of every saga's consumers. Definitions are versioned separately.
const ConsumerVersion = 1

// EventsConsumer returns the name of the consumer of a saga's events.
func EventsConsumer(saga string) string { return "saga-" + saga }

// RepliesConsumer returns the name of the consumer of a saga's replies, which is also the name of their topic.
func RepliesConsumer(saga string) string { return "saga-" + saga + "-replies" }

// Kinds of buffered inputs.
const (
	InputEvent = "event"
	InputReply = "reply"
	InputTimer = "timer"
)

// TimerQueue returns the name of a saga's timer queue.
func TimerQueue(saga string) string { return "saga:" + saga }

// TimerPrefix returns the prefix that is unique to one run's timer names. Its format is stored, and must not change.
func TimerPrefix(ref flow.Ref) string {
	return strconv.Itoa(len(ref.Key)) + ":" + ref.Key + ":" + strconv.Itoa(ref.Run) + ":"
}

// TimerName returns the name of an instance's timer within its saga's queue.
func TimerName(ref flow.Ref, name string) string { return TimerPrefix(ref) + name }

// ParseTimer reverses [TimerName].
func ParseTimer(saga, text string) (ref flow.Ref, name string, ok bool) {
	length, rest, ok := strings.Cut(text, ":")
	n, err := strconv.Atoi(length)
	if !ok || err != nil || n < 0 || len(rest) < n+1 || rest[n] != ':' {
		return ref, "", false
	}
	run, name, ok := strings.Cut(rest[n+1:], ":")
	ref = flow.Ref{Saga: saga, Key: rest[:n]}
	if ref.Run, err = strconv.Atoi(run); err != nil || !ok {
		return ref, "", false
	}
	return ref, name, true
}

// PlanArguments is the stored form of an action's arguments.
type PlanArguments struct {
	Refused bool            `json:"refused,omitempty"` // for an answer: the step was refused
	Type    string          `json:"type,omitempty"`    // for an answer: the event's wire name, at the catalog's current version
	Payload json.RawMessage `json:"payload,omitempty"` // for an answer: the event
	Shift   bool            `json:"shift,omitempty"`   // for a resume: postpone the timers
}
