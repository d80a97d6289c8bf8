package commands

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/daybook-go/daybook/internal/privacy/personal"
	"github.com/daybook-go/daybook/internal/worker/queue"
)

// claimGrace is how long other processes may take to claim a saga's command before its wait is reported. During a
// rolling deploy, they claim such commands all the time.
const claimGrace = 3 * time.Second

// trouble is the leader's knowledge of the waits that degrade its health. scheduler.mu guards it.
type trouble struct {
	retrying, blocked string
	// handovers has the latest reason why this process could not run a command, by type.
	handovers map[string]notedHandover
}

type notedHandover struct {
	*handover
	reportAt time.Time
}

func (t *trouble) noteHandover(e *entry, h *handover) {
	noted, known := t.handovers[e.command.Type]
	if noted.handover = h; !known && e.fromSaga {
		noted.reportAt = time.Now().Add(claimGrace)
	}
	if t.handovers == nil {
		t.handovers = map[string]notedHandover{}
	}
	t.handovers[e.command.Type] = noted
}

// noteTrouble updates the reasons from a survey. handledAt tells when a process last reported that it can run each type
// that has a lane. The caller holds mu.
func (s *scheduler) noteTrouble(found queue.Trouble, handledAt map[string]time.Time) {
	t := &s.trouble
	t.retrying = ""
	if o := found.Oldest; found.Retrying > 0 {
		count := fmt.Sprint(found.Retrying)
		if found.Retrying == queue.MaxRetrying {
			count += " or more"
		}
		t.retrying = fmt.Sprintf("commands being retried: %s; the oldest, %q %s, failed in attempt %d: %s",
			count, o.Type, o.ID, o.Failures, personal.LoggableRetry(o.Data, o.Reason))
	}
	maps.DeleteFunc(t.handovers, func(_ string, h notedHandover) bool { return time.Since(h.until) > forgetAfter })
	blocked := ""
	for _, commandType := range slices.Sorted(maps.Keys(found.Handovers)) {
		h, known := t.handovers[commandType]
		if time.Since(handledAt[commandType]) <= announcedFor || time.Now().Before(h.reportAt) {
			continue
		}
		first := handover{until: found.Handovers[commandType], reason: fmt.Sprintf("no running process can run command %q", commandType)}
		if known {
			first.reason = h.reason
		}
		blocked = first.Error()
		break
	}
	if t.blocked == "" && blocked != "" {
		s.log.Warn("dispatcher waits for a handler", "reason", blocked)
	}
	t.blocked = blocked
}

// describeTrouble returns the reason why waiting commands degrade the leader's health, or "".
func (s *scheduler) describeTrouble() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.trouble.blocked != "" {
		return s.trouble.blocked
	}
	var open []queue.Lane
	for id, lane := range s.board.Lanes {
		if lane.Open() {
			open = append(open, id)
		}
	}
	if len(open) == 0 {
		return s.trouble.retrying
	}
	first := slices.MinFunc(open, func(x, y queue.Lane) int { return cmp.Compare(x.Type, y.Type) })
	breaker := fmt.Sprintf("the circuit breaker of %q is open", first.Type)
	if s.trouble.retrying == "" {
		return breaker
	}
	return s.trouble.retrying + "; " + breaker
}
