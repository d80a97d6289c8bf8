package lease

import (
	"testing"

	"pgregory.net/rapid"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

// The model is one position per partition. A map stands in for the table checkpoints.
func TestProgressMatchesModel(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		const partitions = 5
		var p Progress
		model := make([]int64, partitions)
		table := map[int32]int64{}
		for range rapid.IntRange(0, 12).Draw(t, "steps") {
			floor := rapid.Int64Range(0, 30).Draw(t, "floor")
			var marks []eventstore.Mark
			for range rapid.IntRange(0, 4).Draw(t, "marks") {
				marks = append(marks, eventstore.Mark{
					Partition: rapid.IntRange(0, partitions-1).Draw(t, "partition"),
					Position:  eventstore.PositionAt(rapid.Int64Range(1, 40).Draw(t, "position")),
				})
			}
			next := p.Raise(partitions, eventstore.PositionAt(floor), marks)
			for i := range model {
				model[i] = max(model[i], floor)
			}
			for _, m := range marks {
				model[m.Partition] = max(model[m.Partition], m.Position.Ordinal())
			}
			if !next.Covers(p) || p.Covers(next) != samePositions(p, next, partitions) {
				t.Fatalf("%+v to %+v: Covers is wrong", p, next)
			}
			applyMoves(t, table, p.movesTo(next), next.floor)
			p = next
			lowest := model[0]
			for i, want := range model {
				lowest = min(lowest, want)
				if got := p.At(i).Ordinal(); got != want {
					t.Fatalf("partition %d is at %d, want %d", i, got, want)
				}
				if row, ok := table[int32(i)]; ok != (want > p.floor) || ok && row != want {
					t.Fatalf("partition %d: got row %d (exists: %v), want %d, stored only if above the floor %d", i, row, ok, want, p.floor)
				}
			}
			if p.floor > lowest || len(marks) > 0 && p.floor != lowest {
				t.Fatalf("got floor %d, want the lowest partition's position %d", p.floor, lowest)
			}
		}
	})
}

func samePositions(p, q Progress, partitions int) bool {
	for i := range partitions {
		if p.at(i) != q.at(i) {
			return false
		}
	}
	return true
}

// applyMoves changes table as commit_batch changes the table checkpoints.
func applyMoves(t *rapid.T, table map[int32]int64, m registry.Moves, floor int64) {
	for i, partition := range m.Partitions {
		if table[partition] != m.Before[i] {
			t.Fatalf("partition %d is at %d, but its move starts at %d", partition, table[partition], m.Before[i])
		}
		switch {
		case m.After[i] <= floor:
			delete(table, partition)
		case m.After[i] <= m.Before[i]:
			t.Fatalf("partition %d moves from %d to %d, want a move forward", partition, m.Before[i], m.After[i])
		default:
			table[partition] = m.After[i]
		}
	}
}

func TestProgressCoversAFloor(t *testing.T) {
	t.Parallel()
	p := Progress{}.Raise(2, eventstore.PositionAt(5), []eventstore.Mark{{Partition: 0, Position: eventstore.PositionAt(9)}})
	for q, want := range map[int64]bool{5: true, 6: false} {
		if got := p.Covers(ProgressAt(eventstore.PositionAt(q))); got != want {
			t.Errorf("Covers(%d): got %v, want %v", q, got, want)
		}
	}
	if !(Progress{}).IsZero() || p.IsZero() {
		t.Error("IsZero is wrong")
	}
}
