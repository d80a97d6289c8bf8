package main

import (
	"strings"
	"testing"
	"time"

	"github.com/daybook-go/daybook/saga"
)

func TestStuckHintFollowsABlankLine(t *testing.T) {
	t.Parallel()
	var out strings.Builder
	err := printCounts(&out, []saga.Count{{Saga: "checkout", Stuck: 1}}, time.Now())
	if err != nil || !strings.Contains(out.String(), "\n\nsome sagas are stuck") {
		t.Errorf("got %q, %v", out.String(), err)
	}
}
