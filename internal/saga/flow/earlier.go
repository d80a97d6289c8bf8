package flow

import (
	"errors"
	"fmt"
)

// Earlier says what a run does with an event that has its key, and precedes its start event in the log.
type Earlier int

// The treatments of an earlier event. A definition can declare the last two.
const (
	EarlierHeld Earlier = iota
	EarlierCounted
	EarlierIgnored
)

// EarlierRemedy is the declaration that decides about the earlier events of a key.
const EarlierRemedy = "add .Earlier(saga.CountEarlier) to its key if that names one piece of work, " +
	"or .Earlier(saga.IgnoreEarlier) if the key has a past, as in saga.KeyOf(f).Earlier(saga.CountEarlier)"

// ErrEarlier marks the error of an earlier event that is held.
var ErrEarlier = errors.New("was recorded before the start event")

// EarlierError says why an earlier event of a type is held.
func (r Routing) EarlierError(eventType string) error {
	if r.Earlier[eventType] == EarlierCounted {
		return fmt.Errorf("%s %w, and may be meant for an earlier run of the key: if the key has a past, declare saga.IgnoreEarlier", eventType, ErrEarlier)
	}
	return fmt.Errorf("%s %w, and nothing declares whether it counts: %s", eventType, ErrEarlier, EarlierRemedy)
}

// Preceding returns what a run does with an earlier event, which has the given parts. Only the first run of a key can count
// it, and only if all its keyed parts agree.
func (r Routing) Preceding(parts []EventPart, firstRun bool) Earlier {
	found, keyed := EarlierIgnored, false
	for _, part := range parts {
		declared, ok := r.Earlier[part.Event.Type]
		switch {
		case !ok:
		case keyed && declared != found, declared == EarlierCounted && !firstRun:
			return EarlierHeld
		default:
			found, keyed = declared, true
		}
	}
	return found
}
