package store

import (
	"encoding/json"
	"strconv"
	"strings"

	"github.com/daybook-go/daybook/internal/flow"
)

// ConsumerVersion is the version of every saga's consumers. Definitions are versioned separately.
const ConsumerVersion = 1

// EventsConsumer names the consumer of a saga's events.
func EventsConsumer(saga string) string { return "saga-" + saga }

// RepliesConsumer names the consumer of a saga's replies, and their topic.
func RepliesConsumer(saga string) string { return "saga-" + saga + "-replies" }

// Kinds of buffered inputs.
const (
	InputEvent = "event"
	InputReply = "reply"
	InputTimer = "timer"
)

// TimerQueue is the queue of the timers of a saga.
func TimerQueue(saga string) string { return "saga:" + saga }

// TimerPrefix is the unique prefix of one run's timer names. It is stored.
func TimerPrefix(ref flow.Ref) string {
	return strconv.Itoa(len(ref.Key)) + ":" + ref.Key + ":" + strconv.Itoa(ref.Run) + ":"
}

// TimerName is the name of a timer of an instance within its saga's queue.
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
	Refused bool            `json:"refused,omitempty"` // of an answer
	Type    string          `json:"type,omitempty"`    // of its event: the wire name, at the catalog's present version
	Payload json.RawMessage `json:"payload,omitempty"` // of its event
	Shift   bool            `json:"shift,omitempty"`   // of a resume
}
