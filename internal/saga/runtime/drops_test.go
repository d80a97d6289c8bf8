package runtime

import (
	"slices"
	"testing"
	"time"

	"github.com/daybook-go/daybook/internal/saga/flow"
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
