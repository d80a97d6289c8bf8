package delivery

import (
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/backoff"
)

const (
	// defaultTick is the interval between the reads of a busy relay that is caught up. A read and its checkpoints cost
	// the database more than an append, so they should serve many appends.
	defaultTick = 20 * time.Millisecond
	// busyCommits is the number of commits within one tick that makes a relay busy.
	busyCommits = 3
	// calmTicks is how long a relay avoids pauses after one that collected nothing. The writer is then probably waiting
	// for each of its messages.
	calmTicks = 25
	// sameCommit is the most time between two appends of a shared commit, which are a microsecond apart for each stream.
	sameCommit = 32 * time.Microsecond
)

// readPace decides when a segment that is caught up reads again. It affects only latency. All segments see the same
// shared pages, so they pause and resume together.
type readPace struct {
	tick time.Duration
	// subscribed prevents all pauses. Projections and sagas may be waiting for a message that arrives during one.
	subscribed bool

	busy      bool      // the next read waits for tickEnd
	tickEnd   time.Time // the end of the tick of the last read
	commits   int       // read in that tick
	calmUntil time.Time
}

// observe records a read of all partitions that began at the given time. complete reports that no later commit was
// known then.
func (p *readPace) observe(began time.Time, messages []eventstore.OutboxMessage, complete bool) {
	commits := 0
	for i := range messages {
		if i == 0 || messages[i].RecordedAt.Sub(messages[i-1].RecordedAt).Abs() > sameCommit {
			commits++
		}
	}
	if commits >= busyCommits {
		p.calmUntil = time.Time{}
	} else if p.busy && complete && commits <= 1 {
		p.calmUntil = began.Add(calmTicks * p.tick)
	}
	if !began.Before(p.tickEnd) {
		p.tickEnd = backoff.NextTick(began, p.tick)
		p.commits = 0
	}
	p.commits += commits
	p.busy = !p.subscribed && p.commits >= busyCommits && !began.Before(p.calmUntil)
}

// pause returns how long the next read must wait.
func (p *readPace) pause(now time.Time) time.Duration {
	if !p.busy {
		return 0
	}
	return max(p.tickEnd.Sub(now), 0)
}
