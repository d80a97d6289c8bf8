package main

import (
	"context"
	"strings"
	"testing"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/examples/ledger/account"
	"github.com/daybook-go/daybook/examples/ledger/book"
	"github.com/daybook-go/daybook/examples/ledger/entry"
	"github.com/daybook-go/daybook/examples/ledger/journal"
	"github.com/daybook-go/daybook/examples/ledger/reports"
	"github.com/daybook-go/daybook/examples/shared/exampletest"
)

func TestSearchPages(t *testing.T) {
	exampletest.Long(t)
	t.Parallel()
	s, _ := newShell(t)
	longest := strings.Repeat("x", journal.MaxField-len(" end")) + " end"
	s.mustRun(t, "import", journalFile(t,
		bankEntry(1, "2024-01-01", "Café Modagor", "1", "EUR"),
		bankEntry(2, "2024-03-01", "MODERN CAFETERIA", "1", "EUR"),
		bankEntry(3, "2024-02-01", "Café Select", "1", "EUR"),
		bankEntry(4, "2024-02-01", longest, "1", "EUR")))

	first := s.mustRun(t, "search", "cafe", "mod", "--limit", "1")
	_, next, ok := strings.Cut(first, "MODERN CAFETERIA\n1 of 2 entries; for more, add ")
	if !ok {
		t.Fatalf("the first page is\n%s", first)
	}
	if second := s.mustRun(t, "search", "cafe mod", strings.TrimSpace(next)); !strings.HasSuffix(second, "Café Modagor\n1 of 2 entries\n") {
		t.Errorf("the second page is\n%s", second)
	}
	if out := s.mustRun(t, "search", "end"); !strings.HasSuffix(out, "1 of 1 entries\n") {
		t.Errorf("the longest description was not found: %.200s", out)
	}
}

// An earlier ledger has stored entries without a searchable view and without the view of postings. It still runs.
func TestReportsIncludeEntriesOfAnEarlierLedger(t *testing.T) {
	exampletest.Long(t)
	t.Parallel()
	s, pool := newShell(t)
	entries := reports.Entries
	entries.Version, entries.CompatibleWith = 1, 0
	entries.Search = nil
	entries.Indexes = nil
	app := daybook.New(pool, daybook.Config{})
	earlier := book.Of(app.Store(), daybook.Aggregate(app, account.Type), daybook.Aggregate(app, entry.Type), daybook.Aggregate(app, book.Type))
	app.Project(reports.Balances, reports.Movements, entries)
	exampletest.Check(t, app.Migrate(t.Context()))
	rent := readEntries(t, journalFile(t, bankEntry(1, "2024-02-01", "Rent", "900", "EUR")))[0]
	exampletest.Check(t, app.Run(t.Context(), func(ctx context.Context) error {
		if _, err := earlier.Post(ctx, "abc", rent, book.OpeningAccounts()); err != nil {
			return err
		}
		if err := app.WaitIdle(ctx); err != nil {
			return err
		}
		if r := s.run(t, "search", "rent"); r.stdout != "2024-02-01  abc  Rent\n1 of 1 entries\n" {
			t.Errorf("the search gave %+v", r)
		}
		return nil
	}))
	if out := s.mustRun(t, "statement", "bank", "--month", "2024-02"); !strings.HasSuffix(out, " 900  EUR\n") {
		t.Errorf("the statement is\n%s", out)
	}
}
