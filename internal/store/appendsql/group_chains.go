package appendsql

import (
	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/daybook-go/daybook/eventstore"
)

// streamEnd describes a stream after the writes that a group has for it so far.
type streamEnd struct {
	first   int32 // the index of the first write
	writer  int32 // the index of the last write with events; valid if events is not 0
	events  int32
	version eventstore.ExpectedVersion // what the next write must expect
	last    uuid.UUID                  // zero if unknown
}

// link connects the write that was added last to its member and to the earlier writes of its stream.
func (g *Group) link(w eventstore.Write, last uuid.UUID) {
	i := int32(len(g.streams) - 1)
	end, repeated := g.ends[g.streams[i]]
	version, exact := w.Expected.Exact()
	g.chains = append(g.chains, int32(g.memberStart))
	g.earlier = append(g.earlier, end.events)
	g.next = append(g.next, 0)
	g.lastBefore = append(g.lastBefore, pgtype.UUID{Bytes: last, Valid: last != uuid.Nil && !repeated})
	g.lastPositions = append(g.lastPositions, w.Follows.Position)
	switch {
	case !repeated:
		end.first = i
	case exact && w.Expected == end.version && last == end.last: // the first write's check covers this one
		g.minVersions[i] = g.minVersions[end.first]
		g.maxVersions[i] = g.maxVersions[end.first]
		g.chains[g.chainOf(i)] = g.chainOf(end.first)
	default:
		g.maxVersions[i] = -1 // no stream has this version
		g.lastAfter = append(g.lastAfter, pgtype.UUID{})
		return
	}
	end.last = last
	if n := len(w.Events); n > 0 {
		if end.events > 0 {
			g.next[end.writer] = i + 1
			g.partitions[i] = g.partitions[end.writer] // only the first events set them
			g.partitionKeys[i] = g.partitionKeys[end.writer]
		}
		end.writer = i
		end.events += int32(n)
		end.last = w.Events[n-1].ID
	}
	end.version = eventstore.AnyVersion
	if exact {
		end.version = eventstore.Exactly(version + eventstore.Version(len(w.Events)))
	}
	g.lastAfter = append(g.lastAfter, pgtype.UUID{Bytes: end.last, Valid: true})
	if g.ends == nil {
		g.ends = map[string]streamEnd{}
	}
	g.ends[g.streams[i]] = end
}

// chainOf returns the write that stands for the chain of write i.
func (g *Group) chainOf(i int32) int32 {
	for g.chains[i] != i {
		i = g.chains[i]
	}
	return i
}
