package overview_test

import (
	"fmt"
	"testing"

	"github.com/daybook-go/daybook/internal/finding"
	"github.com/daybook-go/daybook/internal/finding/findingstore"
	"github.com/daybook-go/daybook/internal/livetest"
)

func TestFindingsAreOneProblem(t *testing.T) {
	t.Parallel()
	s := newSystem(t)
	risk, harm := finding.Finding{Code: "a-risk", Cause: "it may fail"}, finding.Finding{Code: "view-differs-from-replay", Cause: "rows differ"}
	accepted := harm
	accepted.Accepted = true
	for want, findings := range map[string][]finding.Finding{
		"": {accepted},
		"info findings The application has 1 finding: it may fail.":                 {risk, accepted},
		"warning findings The application has 2 findings, among them: rows differ.": {risk, harm},
	} {
		livetest.Check(t, findingstore.Store{DB: s.owner, Schema: "daybook"}.Replace(t.Context(), findingstore.Audit, findings))
		var got string
		for _, p := range s.read().Problems {
			got += fmt.Sprintf("%s %s %s", p.Severity, p.Kind, p.Summary)
		}
		if got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
