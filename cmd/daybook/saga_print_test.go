package main

import (
	"strings"
	"testing"
	"time"

	"github.com/daybook-go/daybook/internal/ops/overview"
	"github.com/daybook-go/daybook/saga/admin"
)

func TestIncompleteStuckCountIsLowerBound(t *testing.T) {
	var out strings.Builder
	err := printSagaCounts(&out, "", []overview.Saga{{Count: admin.Count{Saga: "checkout", Stuck: 20}, MoreStuck: true}}, time.Now())
	if err != nil || !strings.Contains(out.String(), " 20+ ") {
		t.Errorf("got %v, want the count 20+:\n%s", err, &out)
	}
}

func TestStuckHintFollowsABlankLine(t *testing.T) {
	t.Parallel()
	var out strings.Builder
	err := printSagaCounts(&out, "", []overview.Saga{{Count: admin.Count{Saga: "checkout", Stuck: 1}}}, time.Now())
	if err != nil || !strings.Contains(out.String(), "\n\nsome sagas are stuck") {
		t.Errorf("got %q, %v; want a blank line before the hint", out.String(), err)
	}
}

func TestHistoryShowsExhaustedAttemptsAsFailed(t *testing.T) {
	t.Parallel()
	var out strings.Builder
	err := printTimeline(&out, admin.Explanation{Timeline: []admin.Entry{{Kind: "refused", Step: "ship", Text: "failed (attempts_exhausted): 503"}}})
	if err != nil || !strings.Contains(out.String(), "failed  ship  503") {
		t.Errorf("got %q, %v; want a failed entry", out.String(), err)
	}
}

func TestStuckSagaHintNamesShard(t *testing.T) {
	var out strings.Builder
	if err := printSagaCounts(&out, "s2", []overview.Saga{{Count: admin.Count{Saga: "checkout", Stuck: 1}}}, time.Now()); err != nil {
		t.Fatal(err)
	}
	wantContains(t, out.String(), "daybook --shard s2 saga list", "daybook --shard s2 saga why")
}

func TestWhyNamesWhatWasLeftOut(t *testing.T) {
	t.Parallel()
	steps := []admin.StepInfo{
		{Name: "reserve:b", Of: "reserve", Item: "b", State: "undone", LeftOut: "missed its deadline"},
		{Name: "wrap", State: "refused", Text: "refused (no_paper)", LeftOut: "refused"},
	}
	wantContains(t, describeSteps(steps, steps), "reserve:b (left out: missed its deadline)", "wrap (left out, refused: no_paper)")
}
