package admin

import (
	"testing"

	"github.com/daybook-go/daybook/internal/saga/flow"
)

func TestStoredOutcomeDecidesTheCause(t *testing.T) {
	// All of this has happened to the instance, and only one thing has made it compensate.
	steps := []flow.Step{
		{Name: "reserve:cup", State: flow.Refused, Text: "refused (late): too late", EndedAt: after(2)},
		{Name: "reserve:tea", State: flow.Refused, Text: "refused (sold_out): none left", EndedAt: after(1)},
		{Name: "review", State: flow.Undone},
		{Name: "pay", State: flow.Undone, Attempts: 1},
		{Name: "ship", State: flow.Refused, Text: "by hand", Attempts: 1, Marked: true},
	}
	history := []Entry{
		{Kind: flow.CancelEntry, Text: "order.withdrawn"},
		{Kind: "timer", Step: "review", Text: flow.DeadlinePrefix + "1h0m0s"},
		{Kind: "failed", Step: "pay", Text: "failed (permanent): no bank"},
		{Kind: "failed", Step: "pay", Text: flow.UndoPrefix + "failed: no refund"},
		{Kind: "action", Step: "ship", Text: "answer: marked as refused", Reason: "asked the carrier"},
	}
	for outcome, want := range map[string][2]string{ // with the history, and once those entries are too old to be read
		"cancelled":       {"an event cancelled it (order.withdrawn)", "it was cancelled"},
		"refusal reserve": {"reserve:tea was refused as the first of 2 items (sold_out: none left)", "reserve:tea was refused as the first of 2 items (sold_out: none left)"},
		"refusal review":  {"review missed its deadline (no outcome within 1h0m0s)", "review was refused or missed its deadline"},
		"fault pay":       {"pay was given up (permanent: no bank)", "pay failed or gave no answer in time"},
		"fault ship":      {"an operator recorded that ship had no effect (asked the carrier)", "ship was refused (by hand)"},
	} {
		for n, entries := range [][]Entry{history, nil} {
			r := &inspection{
				row: instanceRow{kind: "process", state: string(flow.Compensated)}, history: entries,
				progress: flow.Progress{Steps: steps, Extra: map[string]string{flow.OutcomeExtra: outcome}},
			}
			if got := r.compensationCause().String(); got != want[n] {
				t.Errorf("%s with %d entries: got %q, want %q", outcome, len(entries), got, want[n])
			}
		}
	}
}

func TestRetryCountsAllAttemptsOfItsStep(t *testing.T) {
	r := &inspection{row: instanceRow{kind: "process", state: string(flow.Running)}, progress: flow.Progress{
		Steps: []flow.Step{{Name: "pay", State: flow.RetryLater, Intent: 2, Attempts: 1}},
		Extra: map[string]string{"failures:pay": "5"}, // before an operator's retry
	}}
	if e := r.explain(); e.Status != "retrying" || e.Text != "pay has failed 6 times" || e.Now[0].Tried.Failed != 6 {
		t.Errorf("got %s, %q and %+v; want 6 failures in both", e.Status, e.Text, e.Now[0].Tried)
	}
}
