package console

import (
	"context"
	"slices"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/internal/ops/browse"
	"github.com/daybook-go/daybook/internal/ops/overview"
	"github.com/daybook-go/daybook/saga/admin"
)

// An error text can quote the value that caused it, so showing it needs User.Payloads if that value can be personal.
// For dead letters and saga instances, the stored payload shows whether it is. Other errors have no stored payload, so
// they are hidden in every store that has personal data. Pages call these functions after reading. If a check fails,
// the text is hidden.

const hiddenError = "Error text hidden: it can quote personal data, which needs the payload permission."

// hidesErrors reports whether the user may not read errors that have no stored payload.
func (r *request) hidesErrors(ctx context.Context) bool {
	if r.user.Payloads {
		return false
	}
	if r.personalStore == nil {
		found, err := r.reader().HasPersonalData(ctx)
		r.personalStore = new(found || err != nil)
	}
	return *r.personalStore
}

// hideErrors replaces error texts that have no stored payload.
func (r *request) hideErrors(ctx context.Context, texts ...*string) {
	for _, text := range texts {
		if *text != "" && r.hidesErrors(ctx) {
			*text = hiddenError
		}
	}
}

// hidesSagaErrors reports whether the user may not read the errors of a saga instance.
func (r *request) hidesSagaErrors(ctx context.Context, saga, key string) bool {
	if !r.hidesErrors(ctx) {
		return false
	}
	found, err := r.reader().IsPersonalSaga(ctx, saga, key)
	return found || err != nil
}

// hideSagaText replaces an error of an instance.
func (r *request) hideSagaText(ctx context.Context, saga, key string, text *string) {
	if *text != "" && r.hidesSagaErrors(ctx, saga, key) {
		r.hideErrors(ctx, text)
	}
}

// hideSagaProblem replaces the description of an instance's problem, which has the given reason and dead letter.
func (r *request) hideSagaProblem(ctx context.Context, saga, key, reason string, letter uuid.UUID, text *string) {
	switch {
	case reason == admin.ReasonPaused:
	case reason == admin.ReasonOutboxBlocked, letter != uuid.Nil: // the error may concern another payload than the instance's
		r.hideErrors(ctx, text)
	default:
		r.hideSagaText(ctx, saga, key, text)
	}
}

// hideSummaryErrors returns s without the errors that the user may not read.
func (r *request) hideSummaryErrors(ctx context.Context, s admin.Summary) admin.Summary {
	r.hideSagaProblem(ctx, s.Saga, s.Key, s.Reason, s.Letter, &s.Text)
	r.hideSagaText(ctx, s.Saga, s.Key, &s.Cause.Error)
	return s
}

// deadLetterError points to an error text of the dead letter id.
type deadLetterError struct {
	id   string
	text *string
}

func (r *request) hideDeadLetterErrors(ctx context.Context, all ...deadLetterError) {
	if r.user.Payloads || len(all) == 0 {
		return
	}
	var ids []string
	for _, e := range all {
		ids = append(ids, e.id)
	}
	public, err := r.reader().PublicDeadLetters(ctx, ids, r.hidesErrors(ctx))
	for _, e := range all {
		if *e.text != "" && (err != nil || !public[e.id]) {
			*e.text = hiddenError
		}
	}
}

func (r *request) hideOverviewErrors(ctx context.Context, reading *overview.Reading) {
	var failures []string
	for i := range reading.Consumers {
		if c := &reading.Consumers[i]; c.QuotesError() {
			failures = append(failures, c.Reason)
			r.hideErrors(ctx, &c.Reason)
		}
	}
	for i := range reading.Problems {
		if p := &reading.Problems[i]; !p.Kind.HasPublicDetail() || slices.Contains(failures, p.Detail) {
			r.hideErrors(ctx, &p.Detail)
		}
	}
}

func (r *request) hideMatchErrors(ctx context.Context, m browse.Matches) {
	var letters []deadLetterError
	for i, l := range m.DeadLetters {
		letters = append(letters, deadLetterError{l.ID, &m.DeadLetters[i].Error})
	}
	r.hideDeadLetterErrors(ctx, letters...)
	for i, s := range m.Sagas {
		m.Sagas[i].Detail = r.hideSummaryErrors(ctx, s.Summary).Detail()
	}
}

func (r *request) hideTraceErrors(ctx context.Context, t browse.Trace) {
	r.hideMatchErrors(ctx, browse.Matches{Sagas: t.Sagas})
	for _, n := range t.Nodes {
		if n.Step != nil {
			r.hideSagaText(ctx, n.Step.Saga, n.Step.Key, &n.Step.Reason)
		}
	}
}

// errorFreeEntries are the kinds of timeline entries whose text only names a type or a delay.
var errorFreeEntries = []string{"started", "sent", "sent again", "undo", "skipped", "retry", "waiting", "cancel", leftOut}

func (r *request) hideSagaErrors(ctx context.Context, v *sagaView) {
	for i, p := range v.Problems {
		r.hideSagaProblem(ctx, v.Saga, v.Key, p.Reason, p.Letter, &v.Problems[i].Text)
	}
	if !r.hidesSagaErrors(ctx, v.Saga, v.Key) {
		return
	}
	r.hideErrors(ctx, &v.Cause.Error)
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
		r.hideErrors(ctx, &v.Timers[i].Error)
	}
	for i := range v.Commands {
		r.hideErrors(ctx, &v.Commands[i].Reason)
	}
	for i, a := range v.History {
		if a.Result != waitsForWorker {
			r.hideErrors(ctx, &v.History[i].Result)
		}
	}
}
