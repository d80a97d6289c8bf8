package outbox

import (
	"errors"

	"github.com/daybook-go/daybook/eventstore"
)

// errFailover ends a relay's lease term, because its chains in memory may end in messages that the failover lost.
var errFailover = errors.New("outbox: the database failed over: the relay resumes from its stored checkpoint")

// timelineStart returns where the log resumed after its latest failover, or zero if rows does not report it. Up to that
// position only the outbox can be trusted: the broker may still hold messages of lost commits.
func timelineStart(rows Rows) eventstore.Position {
	if r, ok := rows.(interface{ TimelineStart() eventstore.Position }); ok {
		return r.TimelineStart()
	}
	return eventstore.Position{}
}
