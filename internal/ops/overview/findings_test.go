package overview_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/base/finding"
	"github.com/daybook-go/daybook/internal/ops/findingstore"
	"github.com/daybook-go/daybook/internal/ops/overview"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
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
		"critical store_unsafe The store is unsafe: rows leak.":                     {{Code: "tenant-security-missing", Cause: "rows leak", Incident: true}},
		"suspicion findings The application has 1 unproven finding: rows may move.": {{Code: "view-depends-on-order", Cause: "rows may move", Suspicion: true}},

		"suspicion findings The application has 1 unproven finding: rows move.info findings The application has 1 finding: it may fail.": {
			risk, {Code: "view-depends-on-order", Cause: "rows move", Suspicion: true},
		},
	} {
		livetest.Check(t, findingstore.Store{DB: s.owner, Schema: "daybook"}.Replace(t.Context(), findingstore.Audit, findings))
		var got string
		for _, p := range s.read().Problems {
			got += fmt.Sprintf("%s %s %s", p.Label(), p.Kind, p.Summary)
		}
		if got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestMissingHistoryIsCheckedLive(t *testing.T) {
	t.Parallel()
	owner := pgtest.New(t, pgtest.WithMigrate(postgres.MigrateConfig{RangeSize: 100}))
	s := system{t, owner, livetest.RuntimeRole(t, owner, "daybook")}
	s.exec(events(101), "SELECT setval('log_position', 101)")
	s.exec("ALTER TABLE events DETACH PARTITION events_1")
	p := s.read().Attention()
	if len(p) != 1 || p[0].Severity != overview.Critical || p[0].Kind != overview.HistoryMissing {
		t.Fatalf("problems: %+v", p)
	}
	listed, err := findingstore.List(t.Context(), s.reader, "daybook")
	if err != nil || len(listed) != 1 || listed[0].Code != "history-missing" {
		t.Fatalf("findings: %+v, %v", listed, err)
	}
	livetest.Check(t, findingstore.Store{DB: s.owner, Schema: "daybook"}.Replace(t.Context(), findingstore.Start, []finding.Finding{listed[0].Finding}))

	_, attach, _ := strings.Cut(p[0].Remedy, "run ")
	s.exec(strings.TrimSuffix(attach, "."))
	listed, err = findingstore.List(t.Context(), s.reader, "daybook")
	if p := s.read().Problems; len(p) > 0 || len(listed) > 0 || err != nil {
		t.Errorf("after the remedy: problems %+v, findings %+v, %v", p, listed, err)
	}
}
