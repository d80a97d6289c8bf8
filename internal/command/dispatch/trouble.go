package dispatch

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/internal/command/dispatch/queue"
	"github.com/daybook-go/daybook/internal/privacy/personal"
)

// claimGrace is how long other processes may take to claim a saga's command before its wait is reported. During a
// rolling deploy, they claim such commands all the time.
const claimGrace = 3 * time.Second

// storedWithin is how long a failed command may take to reach the table.
const storedWithin = time.Second

// trouble is the leader's knowledge of the waits that degrade its health. scheduler.mu guards it.
type trouble struct {
	retries  int          // the number of commands that have failed attempts
	oldest   string       // describes the first of them
	failedAt time.Time    // when the first was noted, unless a survey found it
	from     queue.Cursor // no command in the table first failed earlier
	blocked  string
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

// noteFailure lets Health report the first failed command before a survey has found it.
func (t *trouble) noteFailure(e *entry) {
	if t.retries == 0 && e.retry.failures > 0 {
		t.retries = 1
		t.oldest = describeRetry(e.command.Type, e.command.ID, e.retry.failures, personal.LoggableRetry(e.event.Data, e.retry.reason))
		t.failedAt = time.Now()
	}
}

// noteResult reverses noteFailure.
func (t *trouble) noteResult(e *entry) {
	if e.retry.failures > 0 {
		t.retries = max(t.retries-1, 0)
	}
}

func describeRetry(commandType string, id uuid.UUID, failures int, reason string) string {
	return fmt.Sprintf("%q %s, failed in attempt %d: %s", commandType, id, failures, reason)
}

func (t *trouble) describeRetries() string {
	switch t.retries {
	case 0:
		return ""
	case queue.MaxRetrying:
		return fmt.Sprintf("commands being retried: %d or more; the oldest, %s", t.retries, t.oldest)
	}
	return fmt.Sprintf("commands being retried: %d; the oldest, %s", t.retries, t.oldest)
}

// noteTrouble updates the reasons from a survey. handledAt tells when a process last reported that it can run each type
// that has a lane. The caller holds mu.
func (s *scheduler) noteTrouble(found queue.Trouble, handledAt map[string]time.Time) {
	t := &s.trouble
	if !found.From.IsZero() {
		t.from = found.From
	}
	if o := found.Oldest; found.Retrying > 0 {
		t.retries = found.Retrying
		t.oldest = describeRetry(o.Type, o.ID, o.Failures, personal.LoggableRetry(o.Data, o.Reason))
	} else if time.Since(t.failedAt) > storedWithin {
		t.retries = 0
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
	retries := s.trouble.describeRetries()
	var open []queue.Lane
	for id, lane := range s.board.Lanes {
		if lane.Open() {
			open = append(open, id)
		}
	}
	if len(open) == 0 {
		return retries
	}
	first := slices.MinFunc(open, func(x, y queue.Lane) int { return cmp.Compare(x.Type, y.Type) })
	breaker := fmt.Sprintf("the circuit breaker of %q is open", first.Type)
	if retries == "" {
		return breaker
	}
	return retries + "; " + breaker
}
