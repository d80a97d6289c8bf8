package delivery

import (
	"testing"

	"pgregory.net/rapid"

	"github.com/daybook-go/daybook/eventstore"
)

func TestCheckChain(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		applied, previous, position int64
		want                        verdict
		why                         string
	}{
		{0, 0, 5, apply, "the first message of a chain"},
		{0, 3, 5, gap, "a first message that is not the first of its chain"},
		{5, 0, 5, drop, "a duplicate of the last message"},
		{9, 3, 5, drop, "an old message"},
		{3, 3, 5, apply, "the next message"},
		{4, 3, 5, apply, "a head advanced the applied position"},
		{2, 3, 5, gap, "the predecessor is missing"},
		{5, 6, 5, drop, "an applied position with an invalid predecessor"},
		{3, 5, 5, gap, "a message that is its own predecessor"},
	} {
		got := checkChain(eventstore.PositionAt(c.applied), eventstore.PositionAt(c.previous), eventstore.PositionAt(c.position))
		if got != c.want {
			t.Errorf("%s: checkChain(%d, %d, %d) = %v, want %v", c.why, c.applied, c.previous, c.position, got, c.want)
		}
	}
	if got := verdict(9).String(); got != "verdict(?)" {
		t.Errorf("String of an unknown verdict = %q", got)
	}
}

// A consumer that uses checkChain applies each message once and in order, in any order of arrival.
func TestCheckChainAppliesEachMessageOnce(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		chain := []int64{0}
		for _, gap := range rapid.SliceOfN(rapid.Int64Range(1, 5), 1, 20).Draw(t, "gaps") {
			chain = append(chain, chain[len(chain)-1]+gap)
		}
		arrivals := rapid.SliceOfN(rapid.IntRange(1, len(chain)-1), 0, 60).Draw(t, "arrivals")
		applied, got := int64(0), []int64(nil)
		for _, i := range append(arrivals, len(chain)-1) {
			position, previous := chain[i], chain[i-1]
			verdict := checkChain(eventstore.PositionAt(applied), eventstore.PositionAt(previous), eventstore.PositionAt(position))
			switch verdict {
			case drop:
				continue
			case gap:
				for _, p := range chain {
					if p > applied && p <= previous {
						got, applied = append(got, p), p
					}
				}
			}
			got, applied = append(got, position), position
		}
		if len(got) != len(chain)-1 {
			t.Fatalf("applied %v of %v", got, chain[1:])
		}
		for i, p := range got {
			if p != chain[i+1] {
				t.Fatalf("applied %v, want %v", got, chain[1:])
			}
		}
	})
}
