package groupcommit

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"

	"github.com/daybook-go/daybook/internal/command/chain"
)

func TestCallsFollowAReservedPlace(t *testing.T) {
	for end, want := range map[string][]string{"filled": {"first", "second"}, "released": nil, "stalled": nil} {
		synctest.Test(t, func(t *testing.T) {
			var got []string
			q := &Queue[string]{Workers: 1, Commit: func(take func() (context.Context, []string)) ([]bool, error) {
				_, got = take()
				return slices.Repeat([]bool{true}, len(got)), nil
			}}
			first := &chain.Link{Fate: chain.NewFate(), More: true, Queued: func() {}}
			second := &chain.Link{Fate: chain.NewFate(), After: []*chain.Fate{first.Fate}, Queued: func() {}}
			follow := func(link *chain.Link, item string) {
				committed, overtaken, err := q.Follow(t.Context(), link, []uint64{1}, nil, 1, item)
				if committed != (want != nil) || overtaken != (want == nil && link == second) || err != nil {
					t.Errorf("%s: %s: got committed %t, overtaken %t, %v", end, item, committed, overtaken, err)
				}
			}
			release := q.Reserve(first)
			go follow(second, "second")
			synctest.Wait()
			if end == "stalled" {
				<-second.Fate.Settled()
			}
			if end != "released" {
				follow(first, "first")
			}
			unused := release()
			synctest.Wait()
			if !slices.Equal(got, want) || unused != (want == nil) || q.Waiting()+len(q.linked) > 0 {
				t.Errorf("%s: committed %q, want %q; unused %t; %d calls remain", end, got, want, unused, len(q.linked))
			}
		})
	}
}
