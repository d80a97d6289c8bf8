package saga

import (
	"context"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/saga/internal/runtime"
)

// Health says how the sagas of this manager are doing, as this process knows it; it does not touch the database. Each saga has
// a part for its events, one for its replies, one for its timers and one for what operators decide. Not ready are those
// that wait for something that is away, retry in place, or have stopped. What another process works on is ready in state
// "standby". Definitions that do not return, and still run, are counted in the reason, with the one that has done so for
// longest; see Config.Timeout. Timers that are due and wait are a reason too, which says for what. When they have waited for
// 30 s, or nobody has fired others for so long, they are not ready, in state "overdue". What has set sequences aside is ready
// in state "degraded", and so is a saga that has instances that are stuck: the reason counts them, up to 1,000, as Config.Poll
// lets it see, and [List] has them. Of a saga of which a newer version is installed than any here, events stand by, and the
// reason says so; when nobody has taken them for six times Config.Lease they are not ready, in state "outdated", and the
// reason has the remedy.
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

// Stats are totals of one saga since its Manager was made, in this process.
type Stats struct {
	Saga string
	// Started and Ended instances; Reactions to events, replies and timers; inputs Ignored because they changed nothing, came
	// again, or were too late; inputs Held because an instance was paused or its version is not here.
	Started, Ended, Reactions, Ignored, Held int64
	// Sent commands, those sent again included.
	Sent int64
	// Timers that were set, fired, ignored because their instance had ended or they were cancelled or set anew, and given up.
	TimersSet, TimersFired, TimersIgnored, TimersFailed int64
	// Stuck instances: how often one became stuck, or stuck for another reason or at another step. Each is a line in the log,
	// ten a second at most.
	Stuck int64
	// Acted are the items of plans that were carried out, of which Refused changed nothing.
	Acted, Refused int64
	// Cleaned instances, or commands of a reactor, were removed after Config.KeepEnded.
	Cleaned int64
}

// Stats returns the totals of each saga, in the order in which they were passed first.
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
