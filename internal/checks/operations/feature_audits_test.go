package operations

import (
	"strings"

	"github.com/daybook-go/daybook/internal/ops/overview"
	"github.com/daybook-go/daybook/projection/admin"
)

// acceptedFindings are the risks that the shop takes on purpose. Any other fails a start or an erasure.
var acceptedFindings = []string{

	"saga-answer-unmatched", // an export has no instances
	"commits-lost",          // a restore starts a new epoch
	"tag-omitted:note:account.carried",
	"deletion-unchecked:shard/s1", "deletion-unchecked:shard/s2", // after a move
	"deletion-unchecked:outbox-relay", "deletion-unchecked:notices", "deletion-unchecked:prices",
	"erasure-unchecked:outbox-relay", "erasure-unchecked:notices", "erasure-unchecked:prices",
	"deletion-unchecked:search/balances", "deletion-unchecked:search/inline_balances", // only with a restricted role
}

// audits has a verification of a view, and reads what Daybook's own checks say about the tenant's store.
var audits = feature{
	name: "audits",
	fill: func(t *tenant) {
		if t == t.tenants[0] {
			t.must(t.shop().projections().StartVerify(t.Context(), "balances"))
		}
	},
	read: func(t *tenant) {
		s := t.shop()
		defects, err := s.store(t).Check(t.Context(), 10)
		t.note("defects", defects, err)
	},
	proceed: func(t *tenant) {
		s := t.shop()
		t.noteFindings()
		reading, err := overview.Read(t.Context(), s.pool, "")
		t.must(err)
		var critical []string
		for _, p := range reading.Problems {
			if p.Severity == overview.Critical {
				critical = append(critical, p.Summary)
			}
		}
		t.note("critical problems", strings.Join(critical, "; "), nil)
		t.verifyBalances()
	},
}

func (t *tenant) noteFindings() {
	found, err := t.shop().Findings(t.Context())
	t.must(err)
	for _, f := range found {
		if !f.Accepted {
			t.note("finding "+f.ID(), "reported", nil)
		}
	}
}

func (t *tenant) verifyBalances() {
	report, err := t.shop().projections().Verify(t.Context(), "balances", nil)
	t.note("rows that differ from a replay", report.Different, err)
}

func (s *shop) projections() *admin.Projections {
	return admin.New(s.pool, "").As("operator", "ticket 5")
}
