package main

import (
	"encoding/json"
	"errors"
	"log/slog"
	"maps"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/examples/ledger/account"
	"github.com/daybook-go/daybook/examples/ledger/journal"
	"github.com/daybook-go/daybook/examples/ledger/reports"
	"github.com/daybook-go/daybook/examples/shared/exampletest"
	"github.com/daybook-go/daybook/projection"
)

func TestRehearse(t *testing.T) {
	exampletest.Long(t)
	t.Parallel()
	all := samples(t)
	sample := all[len(all)-1]
	sh, pool := newShell(t)
	sh.mustRun(t, "import", sample.journal)

	out := sh.mustRun(t, "rehearse")
	unchanged := regexp.MustCompile(`(?m)^view (balances|movements|entries|postings) v\d +0 of [1-9]\d* rows change$`)
	if len(unchanged.FindAllString(out, -1)) != 4 || strings.Contains(out, "Config.Accept") || strings.Contains(out, "finding") {
		t.Fatalf("the unchanged ledger reports something:\n%s", out)
	}

	// The changed fold ignores what is credited on the first day of a month.
	ignores := func(date journal.Date, negative bool) bool {
		return negative && strings.HasSuffix(date.String(), "-01")
	}
	changed := reports.Balances
	changed.Folds = []projection.Fold[reports.Place, reports.Sum]{projection.On(
		func(e projection.Event[account.Posted]) reports.Place {
			return reports.Place{Account: e.Stream.ID, Commodity: e.Payload.Commodity}
		},
		func(s reports.Sum, e projection.Event[account.Posted]) reports.Sum {
			if !ignores(e.Payload.Date, e.Payload.Amount.IsNeg()) {
				s.Amount, _ = journal.Add(s.Amount, e.Payload.Amount)
			}
			return s
		})}
	want, accounts := map[string]bool{}, map[string]bool{}
	for _, entry := range readEntries(t, sample.journal) {
		for _, posting := range entry.Postings {
			accounts[posting.Account] = true
			if ignores(entry.Date, posting.Amount.IsNeg()) {
				want[posting.Account] = true
			}
		}
	}
	if len(want) == 0 || len(want) == len(accounts) {
		t.Fatalf("the change affects %d of %d accounts, want some", len(want), len(accounts))
	}

	app := daybook.New(pool, daybook.Config{Logger: slog.New(slog.DiscardHandler)})
	app.Project(changed)
	report, err := app.Rehearse(t.Context())
	exampletest.Check(t, err)
	got := map[string]bool{}
	for _, part := range report.Parts {
		for _, key := range part.Keys {
			var columns []string
			exampletest.Check(t, json.Unmarshal([]byte(key), &columns))
			got[columns[0]] = true
		}
	}
	if !maps.Equal(got, want) || !errors.Is(report.Err(), daybook.ErrRehearsal) {
		t.Errorf("want the accounts %q and an error, got %v:\n%s", slices.Sorted(maps.Keys(want)), report.Err(), report)
	}
}
