package main

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/govalues/decimal"

	"github.com/daybook-go/daybook/examples/ledger/journal"
	"github.com/daybook-go/daybook/examples/ledger/reports"
	"github.com/daybook-go/daybook/examples/shared/exampletest"
)

// The expected values come from "hledger balance" (version 1.25) on testdata/features.journal.
func TestImportMatchesHledger(t *testing.T) {
	exampletest.Long(t)
	t.Parallel()
	const want = `account,commodity,balance
bank,EUR,1980.50
books,EUR,20.00
dinars,KWD,1.250
equity,EUR,-2400.50
fund,World 100,2.5
goal,,1
holiday,EUR,300.00
wallet,ETH,14
`
	s, _ := newShell(t)
	s.mustRun(t, "import", filepath.Join("testdata", "features.csv"))
	wantBalances(t, canonical(s.mustRun(t, "balances", "-o", "csv")), canonical(want), false)
	march := strings.Replace(want, "1980.50", "2000.50", 1)
	wantBalances(t, canonical(s.mustRun(t, "balances", "-o", "csv", "--before", "2025-04-01")), canonical(march), false)
}

// canonical removes trailing zeros from the last field of each row.
func canonical(balances string) string {
	rows := strings.Split(balances, "\n")
	for i, row := range rows {
		last := strings.LastIndex(row, ",") + 1
		if amount, err := journal.ParseAmount(strings.Trim(row[last:], `"`)); err == nil {
			rows[i] = row[:last] + journal.CanonicalAmount(amount)
		}
	}
	return strings.Join(rows, "\n")
}

func TestImportAsIs(t *testing.T) {
	exampletest.Long(t)
	t.Parallel()
	s, pool := newShell(t)
	split := journalFile(t, "1,2025-01-01,Split,shares,-10,ACME", "1,2025-01-01,Split,shares,30,ACME")
	if r := s.run(t, "import", split); r.code != 1 || !strings.Contains(r.stderr, "--as-is") || countEvents(t, pool) != 0 {
		t.Errorf("got exit code %d, want 1, a hint about --as-is and no events:\n%s", r.code, r.stderr)
	}
	if out := s.mustRun(t, "import", "--as-is", split); !strings.HasSuffix(out, "shares  20  ACME\n") {
		t.Errorf("want a balance of 20 ACME, got\n%s", out)
	}
}

func TestCSVOutputHasNoFormulas(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"=A1", "+A1", "-A1", "@A1", " =A1"} {
		var out strings.Builder
		err := writeCSV(&out, []reports.Line{{Account: name, Commodity: name, Balance: decimal.NegOne}})
		if want := `"'` + name + `","'` + name + `","-1"` + "\n"; err != nil || !strings.HasSuffix(out.String(), want) {
			t.Errorf("got %q, %v; want %q", out.String(), err, want)
		}
	}
}
