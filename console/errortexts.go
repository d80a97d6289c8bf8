package console

import (
	"slices"

	"github.com/daybook-go/daybook/internal/ops/browse"
	"github.com/daybook-go/daybook/internal/ops/overview"
	"github.com/daybook-go/daybook/saga/admin"
)

// An error text can quote any part of a payload, or a view's key, so showing it needs User.Payloads. Pages call these
// functions after reading.

const hiddenError = "Error text hidden: it can quote application data, which needs the payload permission."

// hideErrors replaces the texts unless the user may read them.
func (r *request) hideErrors(texts ...*string) {
	for _, text := range texts {
		if *text != "" && !r.user.Payloads {
			*text = hiddenError
		}
	}
}

// hideSagaProblem replaces the description of an instance's problem, unless that is a pause.
func (r *request) hideSagaProblem(reason string, text *string) {
	if reason != admin.ReasonPaused {
		r.hideErrors(text)
	}
}

// hideSummaryErrors returns s without the errors that the user may not read.
func (r *request) hideSummaryErrors(s admin.Summary) admin.Summary {
	r.hideSagaProblem(s.Reason, &s.Text)
	r.hideErrors(&s.Cause.Error)
	return s
}

func (r *request) hideOverviewErrors(reading *overview.Reading) {
	var failures []string
	for i := range reading.Consumers {
		if c := &reading.Consumers[i]; c.QuotesError() {
			failures = append(failures, c.Reason)
			r.hideErrors(&c.Reason)
		}
	}
	for i := range reading.Problems {
		if p := &reading.Problems[i]; !p.Kind.HasPublicDetail() || slices.Contains(failures, p.Detail) {
			r.hideErrors(&p.Detail)
		}
	}
}

func (r *request) hideMatchErrors(m browse.Matches) {
	for i := range m.DeadLetters {
		r.hideErrors(&m.DeadLetters[i].Error)
	}
	for i, s := range m.Sagas {
		m.Sagas[i].Detail = r.hideSummaryErrors(s.Summary).Detail()
	}
}

func (r *request) hideTraceErrors(t browse.Trace) {
	r.hideMatchErrors(browse.Matches{Sagas: t.Sagas})
	for _, n := range t.Nodes {
		if n.Step != nil {
			r.hideErrors(&n.Step.Reason)
		}
	}
}

// errorFreeEntries are the kinds of timeline entries whose text only names a type or a delay.
var errorFreeEntries = []string{"started", "sent", "sent again", "undo", "skipped", "retry", "waiting", "cancel", leftOut}

func (r *request) hideSagaErrors(v *sagaView) {
	if r.user.Payloads {
		return
	}
	for i, p := range v.Problems {
		r.hideSagaProblem(p.Reason, &v.Problems[i].Text)
	}
	r.hideErrors(&v.Cause.Error)
	for i, e := range v.Timeline {
		if !slices.Contains(errorFreeEntries, e.Kind) && overview.EntryText(e) != "" {
			v.Timeline[i].Kind, v.Timeline[i].Text = overview.EntryKind(e), hiddenError
		}
	}
	for i, s := range v.Other {
		if s.Text != "" && !isChild(s) { // the prefix distinguishes a failure from a refusal; a child has only a step and a code
			v.Other[i].Text = overview.EntryKind(admin.Entry{Kind: "refused", Text: s.Text}) + ": " + hiddenError
		}
	}
	for i := range v.Timers {
		r.hideErrors(&v.Timers[i].Error)
	}
	for i := range v.Commands {
		r.hideErrors(&v.Commands[i].Reason)
	}
	for i, a := range v.History {
		if a.Result != waitsForWorker {
			r.hideErrors(&v.History[i].Result)
		}
	}
}
