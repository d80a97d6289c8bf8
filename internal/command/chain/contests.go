package chain

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/daybook-go/daybook/eventstore"
)

const (
	// contestLength is how long a stream counts as contested after the last sign of another writer. Two streams count as
	// used together for as long after their last common command.
	contestLength = time.Second
	// maxContests limits the streams for which a process takes turns.
	maxContests = 256
	// maxTurnStreams limits the streams of one turn. It is PostgreSQL's default allowance of locks for a transaction.
	maxTurnStreams = 64
)

// contest is what a process knows of a stream that other processes write too.
type contest struct {
	stream   eventstore.StreamID
	until    time.Time
	partners map[eventstore.StreamID]time.Time // until when each other stream counts as used together with this one
	turn     *turn                             // nil between turns
	current  bool                              // an append to the stream was committed in that turn
}

// Contest records that another process has written a stream for which commands wait in this one.
func (t *Table) Contest(stream eventstore.StreamID) {
	now := time.Now()
	t.turns.mu.Lock()
	defer t.turns.mu.Unlock()
	if c := t.turns.contests[stream]; c != nil {
		c.until = now.Add(contestLength)
		return
	}
	if t.turns.contests == nil {
		t.turns.contests = map[eventstore.StreamID]*contest{}
	}
	maps.DeleteFunc(t.turns.contests, func(_ eventstore.StreamID, c *contest) bool { return now.After(c.until) && c.turn == nil })
	if len(t.turns.contests) < maxContests {
		t.turns.contests[stream] = &contest{stream: stream, until: now.Add(contestLength), partners: map[eventstore.StreamID]time.Time{}}
	}
}

// Contested reports whether commands take turns on the stream.
func (t *Table) Contested(stream eventstore.StreamID) bool {
	t.turns.mu.Lock()
	defer t.turns.mu.Unlock()
	return t.turns.contest(stream) != nil
}

// Current reports whether this process has the stream's turn, and has committed an append to the stream in that turn.
// Only a writer that takes no turns can have changed the stream since.
func (t *Table) Current(stream eventstore.StreamID) bool {
	t.turns.mu.Lock()
	defer t.turns.mu.Unlock()
	c := t.turns.contest(stream)
	return c != nil && c.current
}

// contest returns nil unless the stream is contested. The caller must hold mu.
func (t *turns) contest(stream eventstore.StreamID) *contest {
	if c := t.contests[stream]; c != nil && time.Now().Before(c.until) {
		return c
	}
	return nil
}

// use returns the contests of one command's streams, and records that they are used together. The caller must hold mu.
func (t *turns) use(streams []eventstore.StreamID) (used []*contest) {
	for _, stream := range streams {
		c := t.contest(stream)
		if c == nil || len(used) == maxTurnStreams {
			continue
		}
		if len(used) > 0 {
			until := time.Now().Add(contestLength)
			c.partners[used[0].stream] = until
			used[0].partners[stream] = until
		}
		used = append(used, c)
	}
	return used
}

// withPartners returns used and the contests that are used together with those, directly or through others. If they are too
// many for one turn, the commands are spread so widely that few collide, and the added contests end. The caller must hold mu.
func (t *turns) withPartners(used []*contest) []*contest {
	group, now := slices.Clip(used), time.Now()
	for i := 0; i < len(group); i++ {
		for stream, until := range group[i].partners {
			switch c := t.contest(stream); {
			case c == nil || now.After(until):
				delete(group[i].partners, stream)
			case !slices.Contains(group, c):
				group = append(group, c)
			}
		}
	}
	if len(group) <= maxTurnStreams {
		return group
	}
	for _, c := range group[len(used):] {
		c.until = time.Time{}
	}
	return used
}

// lockOrder returns the streams of group in the order in which all processes lock them, so that none can deadlock.
func lockOrder(group []*contest) []eventstore.StreamID {
	streams := make([]eventstore.StreamID, len(group))
	for i, c := range group {
		streams[i] = c.stream
	}
	slices.SortFunc(streams, func(a, b eventstore.StreamID) int {
		return cmp.Or(strings.Compare(a.Category, b.Category), strings.Compare(a.ID, b.ID))
	})
	return streams
}
