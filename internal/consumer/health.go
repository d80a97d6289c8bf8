package consumer

import (
	"strings"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/worker/parking"
)

// Health reports the status as a component's health. Blocked keys leave it ready but degraded. Hung handlers come
// first in the reason.
func (s Status) Health(component string) eventstore.Health {
	h := eventstore.Health{Component: component, State: string(s.State), Reason: s.Reason, Since: s.Since}
	h.Ready = s.State == Running || s.State == Standby || s.State == Paused
	if blocked := s.Parked.Summary(); h.Ready && blocked != "" {
		h.State, h.Reason, h.Since = parking.Degraded, blocked, s.Parked.Oldest
	}
	if s.Hung != "" {
		h.Reason = strings.TrimSuffix(s.Hung+"; "+h.Reason, "; ")
	}
	return h
}
