package saga

import (
	"context"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/saga/internal/runtime"
)

// Health reports the state of the manager's sagas as this process knows it, without querying the database. Each saga
// has four parts: events, replies, timers and operator actions.
//
// A part is not ready while it waits for an unavailable dependency, keeps retrying, or has stopped. Other states are:
//
//   - "standby" (ready): another process does the work, or a newer version of the saga is installed.
//   - "degraded" (ready): partition keys are blocked or instances are stuck. The reason counts up to 1,000 stuck
//     instances, as of the last poll. admin.List finds them.
//   - "overdue" (not ready): timers have been due for 30 s. The reason says why timers wait, even before that.
//   - "outdated" (not ready): a newer version is installed, and no process has handled its events for six times
//     Config.Lease. The reason has the remedy.
//
// The reason also counts abandoned reactions that are still running, and names the oldest; see Config.Timeout. It
// includes an [*eventstore.HistoryError], with its remedy, if the log is not the one that the saga has read.
func (m *Manager) Health(ctx context.Context) eventstore.Health {
	running := m.life.Running()
	h := eventstore.Health{Component: "sagas", Ready: running, State: "running"}
	if !running {
		h.State, h.Reason = "not running", "call Run"
	}
	for _, s := range m.sagas {
		s.AddHealth(ctx, &h, running)
	}
	return h
}

// Stats holds the counters of one saga in this process since its Manager was created.
type Stats struct {
	Saga string
	// Started and Ended count instances. Reactions counts the events, replies and timers that were handled. Ignored
	// counts the inputs that changed nothing, were duplicates or came too late. Held counts the inputs that were
	// buffered because the instance was paused or this process lacks its version.
	Started, Ended, Reactions, Ignored, Held int64
	// Sent counts commands, including resent ones.
	Sent int64
	// These count timers. A timer is ignored if its instance has ended, or if it was cancelled or set again. It has
	// failed if it used up its attempts.
	TimersSet, TimersFired, TimersIgnored, TimersFailed int64
	// Stuck counts how often an instance became stuck, or its stuck reason or step changed. Each case is also logged,
	// up to ten per second.
	Stuck int64
	// Acted counts the processed items of operator plans. Refused counts those among them that changed nothing.
	Acted, Refused int64
	// Cleaned counts the instances, or a reactor's commands, that were deleted after Config.KeepEnded.
	Cleaned int64
}

// Stats returns the counters of each saga, in the order in which the sagas were passed to [NewManager].
func (m *Manager) Stats() []Stats {
	all := make([]Stats, len(m.sagas))
	for n, s := range m.sagas {
		all[n] = Stats{
			Saga: s.Store.Saga, Started: s.Total(runtime.Started), Ended: s.Total(runtime.Ended), Reactions: s.Total(runtime.Reactions), Ignored: s.Total(runtime.Ignored),
			Held: s.Total(runtime.Held), Sent: s.Total(runtime.Sent), TimersSet: s.Total(runtime.TimersSet), TimersFired: s.Total(runtime.TimersFired),
			TimersIgnored: s.Total(runtime.TimersIgnored), TimersFailed: s.Total(runtime.TimersFailed), Stuck: s.Total(runtime.Stuck), Acted: s.Total(runtime.Acted), Refused: s.Total(runtime.Refused),
			Cleaned: s.Total(runtime.Cleaned),
		}
	}
	return all
}
