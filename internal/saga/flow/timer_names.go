package flow

import (
	"strconv"
	"strings"
)

// TimerPrefix returns the prefix that is unique to one run's timer names. Its format is stored, and must not change.
func TimerPrefix(ref Ref) string { return KeyTimerPrefix(ref.Key) + strconv.Itoa(ref.Run) + ":" }

// KeyTimerPrefix returns the prefix that is unique to the timer names of all runs of a key.
func KeyTimerPrefix(key string) string { return strconv.Itoa(len(key)) + ":" + key + ":" }

// TimerName returns the name of an instance's timer within its saga's queue.
func TimerName(ref Ref, name string) string { return TimerPrefix(ref) + name }

// ParseTimer reverses [TimerName].
func ParseTimer(saga, text string) (ref Ref, name string, ok bool) {
	length, rest, ok := strings.Cut(text, ":")
	n, err := strconv.Atoi(length)
	if !ok || err != nil || n < 0 || len(rest) < n+1 || rest[n] != ':' {
		return ref, "", false
	}
	run, name, ok := strings.Cut(rest[n+1:], ":")
	ref = Ref{Saga: saga, Key: rest[:n]}
	if ref.Run, err = strconv.Atoi(run); err != nil || !ok {
		return ref, "", false
	}
	return ref, name, true
}

// EventAwaiter is a [Machine] with timers that must not overtake an earlier event, even one that is a dead letter.
type EventAwaiter interface {
	// AwaitsEvents reports whether a timer is one of them.
	AwaitsEvents(timer string) bool
}
