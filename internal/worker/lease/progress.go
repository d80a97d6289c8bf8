package lease

import (
	"math"
	"slices"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

// Progress holds the checkpoints of a segment. The floor is the checkpoint that all partitions have reached, and single
// partitions may be ahead of it. A log is read in one order, so only the floor moves; the partitions of a broker's
// topic advance separately. The zero Progress is before the first event. A Progress is immutable.
type Progress struct {
	floor int64
	ahead []int64 // by partition; 0 for a partition at the floor, and nil if all are
}

// ProgressAt returns the progress with all partitions at one position.
func ProgressAt(floor eventstore.Position) Progress { return Progress{floor: floor.Ordinal()} }

// Floor returns the checkpoint that all partitions have reached.
func (p Progress) Floor() eventstore.Position { return eventstore.PositionAt(p.floor) }

// At returns the checkpoint of one partition.
func (p Progress) At(partition int) eventstore.Position {
	return eventstore.PositionAt(p.at(partition))
}

func (p Progress) at(partition int) int64 {
	if partition < len(p.ahead) {
		return max(p.floor, p.ahead[partition])
	}
	return p.floor
}

// IsZero reports whether nothing has been applied.
func (p Progress) IsZero() bool { return p.floor == 0 && p.ahead == nil }

// Uniform reports whether no partition is ahead of the floor.
func (p Progress) Uniform() bool { return p.ahead == nil }

// Covers reports whether p has reached q in every partition.
func (p Progress) Covers(q Progress) bool {
	if p.floor < q.floor && (p.ahead == nil || slices.ContainsFunc(p.ahead, func(at int64) bool { return at < q.floor })) {
		return false
	}
	for partition := range q.ahead {
		if p.at(partition) < q.at(partition) {
			return false
		}
	}
	return true
}

// Raise returns p with every partition at or beyond floor, and each marked partition at or beyond its mark. If all
// partitions are then ahead of the floor, the floor rises to the lowest of them.
func (p Progress) Raise(partitions int, floor eventstore.Position, marks []eventstore.Mark) Progress {
	next := Progress{floor: max(p.floor, floor.Ordinal()), ahead: p.ahead}
	if len(marks) > 0 {
		next.ahead = make([]int64, partitions)
		copy(next.ahead, p.ahead)
		for _, m := range marks {
			next.ahead[m.Partition] = max(next.ahead[m.Partition], m.Position.Ordinal())
		}
	} else if p.ahead == nil || next.floor == p.floor {
		return next
	} else {
		next.ahead = slices.Clone(p.ahead)
	}
	return next.normalize()
}

// normalize raises the floor to the lowest partition, and clears the partitions that are not ahead of it.
func (p Progress) normalize() Progress {
	if lowest := slices.Min(p.ahead); lowest > p.floor {
		p.floor = lowest
	}
	for partition, at := range p.ahead {
		if at <= p.floor {
			p.ahead[partition] = 0
		}
	}
	if slices.Max(p.ahead) == 0 {
		p.ahead = nil
	}
	return p
}

// Before returns the part of read that precedes the unfinished events, and at least the committed progress. If
// byPartition is set, an unfinished event holds back only its own partition, which costs a checkpoint row for each of
// the others.
func (t *Term) Before(read Progress, unfinished []eventstore.Mark, byPartition bool) Progress {
	marks := make([]eventstore.Mark, t.Partitions)
	limit := int64(math.MaxInt64)
	if !byPartition {
		for _, u := range unfinished {
			limit = min(limit, u.Position.Ordinal()-1)
		}
	}
	for p := range marks {
		marks[p] = eventstore.Mark{Partition: p, Position: eventstore.PositionAt(min(read.at(p), limit))}
	}
	for _, u := range unfinished {
		if m := &marks[u.Partition]; !m.Position.Before(u.Position) {
			m.Position = eventstore.PositionAt(u.Position.Ordinal() - 1)
		}
	}
	return t.applied.Raise(len(marks), eventstore.Position{}, marks)
}

// movesTo returns the changes of single partitions that lead to next.
func (p Progress) movesTo(next Progress) registry.Moves {
	m := registry.Moves{Topics: []string{}, Partitions: []int32{}, Before: []int64{}, After: []int64{}}
	for partition := range max(len(p.ahead), len(next.ahead)) {
		var before, after int64
		if partition < len(p.ahead) {
			before = p.ahead[partition]
		}
		if partition < len(next.ahead) {
			after = next.ahead[partition]
		}
		if before == after {
			continue
		}
		m.Topics = append(m.Topics, "")
		m.Partitions = append(m.Partitions, int32(partition))
		m.Before = append(m.Before, before)
		m.After = append(m.After, max(after, before)) // a row that is to be deleted keeps its position
	}
	return m
}
