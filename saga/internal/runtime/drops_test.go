package runtime

import (
	"slices"
	"testing"
	"time"

	"github.com/daybook-go/daybook/internal/flow"
	"github.com/daybook-go/daybook/saga/internal/store"
)

func TestLogOfDropsIsBounded(t *testing.T) {
	t.Parallel()
	var log dropLog
	var logged []int64
	for second := range int64(150) {
		if count, due := log.add(flow.AnswerUnmatched, time.Unix(second, 0)); due {
			logged = append(logged, count)
		}
	}
	if want := []int64{1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 70, 130}; !slices.Equal(logged, want) {
		t.Errorf("logged the counts %v, want %v", logged, want)
	}
}

func TestOnlySeriesOfRefusalsAreLogged(t *testing.T) {
	t.Parallel()
	var watch refusalWatch // shared, because one type's successes must not hide another's refusals
	for commandType, c := range map[string]struct {
		succeeds func(n int) bool
		want     []int
	}{
		"never":      {func(int) bool { return false }, []int{3, 30, 300}},
		"only first": {func(n int) bool { return n == 0 }, []int{100}},
		"rarely":     {func(n int) bool { return n%50 == 0 }, nil},
	} {
		var logged []int
		for n := range 500 {
			result := commandResult{store.Origin{Type: commandType}, flow.Reply{State: flow.ReplyRefused}}
			if c.succeeds(n) {
				result.reply.State = flow.ReplyDone
			}
			for _, series := range watch.add([]commandResult{result}) {
				logged = append(logged, series.length)
			}
		}
		if !slices.Equal(logged, c.want) {
			t.Errorf("%s: logged the lengths %v, want %v", commandType, logged, c.want)
		}
	}
}
