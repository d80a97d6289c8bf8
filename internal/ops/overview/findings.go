package overview

import (
	"context"
	"fmt"
	"slices"

	"github.com/daybook-go/daybook/internal/ops/findingstore"
	"github.com/daybook-go/daybook/internal/pg/pgsql"
	"github.com/daybook-go/daybook/internal/safetext"
)

// readFindings finds no recorded findings on an older schema, or for a role that may not read them.
func (r *reader) readFindings(ctx context.Context, db pgsql.DB) error {
	all, err := findingstore.List(ctx, db, r.Schema)
	if pgsql.IsMissing(err) || pgsql.Is(err, pgsql.InsufficientPrivilege) {
		all, err = findingstore.WithCurrentHistory(ctx, db, r.Schema, nil)
	}
	for _, f := range all {
		if f.Code == findingstore.HistoryMissing {
			r.missingHistory = f.Finding
		} else if !f.Accepted {
			r.findings = append(r.findings, f)
		}
	}
	return err
}

// isHarmful reports whether readers get wrong results now. Other findings are risks.
func isHarmful(f findingstore.Stored) bool {
	return f.Code == "view-differs-from-replay" || f.Code == "row-security-bypassed"
}

func (r *Reading) checkFindings() {
	if f := r.missingHistory; f.Code != "" {
		r.report(Problem{}, Critical, HistoryMissing, "History is missing: "+f.Cause+".", "To repair the log, "+f.Remedy+".")
	}
	if len(r.findings) == 0 {
		return
	}
	first := r.findings[max(slices.IndexFunc(r.findings, isHarmful), 0)]
	lead := "The application has 1 finding"
	if n := len(r.findings); n > 1 {
		lead = fmt.Sprintf("The application has %d findings, among them", n)
	}
	r.report(Problem{}, escalate(isHarmful(first), Info, Warning), Findings,
		fmt.Sprintf("%s: %s.", lead, safetext.Shorten(first.Cause, 200)), "See the remedies with `daybook check --findings`.")
}
