package main

import (
	"strings"
	"testing"

	"golang.org/x/text/unicode/norm"

	"github.com/daybook-go/daybook/examples/ledger/book"
	"github.com/daybook-go/daybook/examples/ledger/journal"
	"github.com/daybook-go/daybook/examples/shared/exampletest"
)

func TestAccentsMayChangeTheirFormBetweenRows(t *testing.T) {
	exampletest.Long(t)
	t.Parallel()
	s, pool := newShell(t)
	decomposed := norm.NFD.String
	rows := []string{
		"1,2025-01-01,Rösti,küche,1,piña",
		"1,2025-01-01,Rösti,equity,-1,piña",
		"2,2025-01-02,Thé,dépôt,3,café",
		decomposed("2,2025-01-02,Thé,equity,-3,café"),
		decomposed("3,2025-01-03,Thé,dépôt,4,café"),
		"3,2025-01-03,Thé,equity,-4,café",
		"4,2025-01-04,Rösti,küche,10,piña",
		"4,2025-01-04,Rösti,equity,-10,piña",
	}

	// An earlier release has stored the first entry with decomposed accents.
	old := respell(readEntries(t, journalFile(t, rows[:2]...))[0], decomposed)
	old.Description = decomposed(old.Description)
	store := exampletest.Store(t, pool)
	_, err := book.New(store, store, nil).Post(t.Context(), journal.NewKeyer().Key(old), old, book.OpeningAccounts())
	exampletest.Check(t, err)

	path := journalFile(t, rows...)
	for _, want := range []string{"3 new, 1 already imported", "already imported: 0 new"} {
		if out := s.mustRun(t, "import", "--source", "log", path); !strings.Contains(out, want) {
			t.Errorf("the import printed %q, want %q", out, want)
		}
	}
	want := "account,commodity,balance\ndépôt,café,7\nequity,café,-7\n" + decomposed("equity,piña,-11\nküche,piña,11\n")
	wantBalances(t, s.mustRun(t, "balances", "-o", "csv"), want, false)
}
