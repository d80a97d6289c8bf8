package journal

import (
	"encoding/csv"
	"os"
	"path/filepath"
	"testing"

	"github.com/govalues/decimal"
)

// journalCase is a journal file with its expected results.
type journalCase struct {
	dir, file                        string
	entries, postings, commodities   int
	mixed, zeros                     int
	before, balances, balancesBefore string
	balancesRows, balancesBeforeRows int
	outOfOrder                       bool
}

// TestJournal reads whole journals, checks every entry and compares the balances. It always reads the bundled journal,
// and also the three-year journal in DAYBOOK_ACCEPTANCE_DATA if that is set.
func TestJournal(t *testing.T) {
	t.Parallel()
	t.Run("bundled", func(t *testing.T) {
		t.Parallel()
		checkJournal(t, journalCase{
			dir: filepath.Join("..", "testdata"), file: "journal.csv",
			entries: 48, postings: 104, commodities: 4, mixed: 8, zeros: 2, outOfOrder: true,
			before:   "2025-03-01",
			balances: "balances.csv", balancesRows: 20,
			balancesBefore: "balances-before-2025-03-01.csv", balancesBeforeRows: 20,
		})
	})
	dir := os.Getenv("DAYBOOK_ACCEPTANCE_DATA")
	if dir == "" {
		t.Log("DAYBOOK_ACCEPTANCE_DATA is unset: reading only the bundled journal")
		return
	}
	t.Run("three years", func(t *testing.T) {
		t.Parallel()
		checkJournal(t, journalCase{
			dir: dir, file: "ledger-3years.csv",
			entries: 1035, postings: 3203, commodities: 9, mixed: 291, zeros: 2, outOfOrder: true,
			before:   "2013-01-01",
			balances: "ledger-3years-balances.csv", balancesRows: 53,
			balancesBefore: "ledger-3years-balances-before-2013.csv", balancesBeforeRows: 36,
		})
	})
}

type balanceKey struct{ account, commodity string }

func checkJournal(t *testing.T, want journalCase) {
	t.Helper()
	f, err := os.Open(filepath.Join(want.dir, want.file))
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	before, err := ParseDate(want.before)
	if err != nil {
		t.Fatal(err)
	}

	got := journalCase{dir: want.dir, file: want.file, before: want.before,
		balances: want.balances, balancesBefore: want.balancesBefore,
		balancesRows: want.balancesRows, balancesBeforeRows: want.balancesBeforeRows}
	all, early := make(map[balanceKey]decimal.Decimal), make(map[balanceKey]decimal.Decimal)
	keys, commodities := make(map[string]int), make(map[string]bool)
	keyer, last := NewKeyer(), ""
	for e, err := range Read(f, want.file) {
		if err != nil {
			t.Fatal(err)
		}
		if err := Check(e); err != nil {
			t.Error(err)
		}
		key := keyer.Key(e)
		if first, ok := keys[key]; ok {
			t.Errorf("the entries at lines %d and %d have the same key", first, e.Line)
		}
		keys[key] = e.Line
		got.entries++
		if e.Mixed() {
			got.mixed++
		}
		// Compare the indexes numerically: by length, then as text.
		if len(e.Index) < len(last) || len(e.Index) == len(last) && e.Index < last {
			got.outOfOrder = true
		}
		last = e.Index
		for _, p := range e.Postings {
			got.postings++
			commodities[p.Commodity] = true
			if p.Amount.IsZero() {
				got.zeros++
			}
			addPosting(t, all, p)
			if e.Date.Before(before) {
				addPosting(t, early, p)
			}
		}
	}
	got.commodities = len(commodities)
	if got != want {
		t.Errorf("read %+v\nwant %+v", got, want)
	}
	compareBalances(t, all, filepath.Join(want.dir, want.balances), want.balancesRows)
	compareBalances(t, early, filepath.Join(want.dir, want.balancesBefore), want.balancesBeforeRows)
}

func addPosting(t *testing.T, sums map[balanceKey]decimal.Decimal, p Posting) {
	t.Helper()
	at := balanceKey{p.Account, p.Commodity}
	sum, err := Add(sums[at], p.Amount)
	if err != nil {
		t.Fatal(err)
	}
	sums[at] = sum
}

// compareBalances compares amounts as text, so that their scales must match too.
func compareBalances(t *testing.T, sums map[balanceKey]decimal.Decimal, file string, rows int) {
	t.Helper()
	f, err := os.Open(file)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	table, err := csv.NewReader(f).ReadAll()
	if err != nil {
		t.Fatal(err)
	}
	if len(table) != rows+1 {
		t.Errorf("%s has %d rows; want %d", file, len(table)-1, rows)
	}
	for _, row := range table[1:] {
		at := balanceKey{row[0], row[1]}
		if sum, ok := sums[at]; !ok || sum.String() != row[2] {
			t.Errorf("%s: %s in %s is %s; want %s", file, at.account, at.commodity, sum, row[2])
		}
		delete(sums, at)
	}
	for at, sum := range sums {
		if !sum.IsZero() {
			t.Errorf("%s lacks %s in %s: %s", file, at.account, at.commodity, sum)
		}
	}
}
