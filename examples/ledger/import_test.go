package main

import (
	"fmt"
	"strings"
	"sync"
	"testing"

	"github.com/daybook-go/daybook/examples/shared/exampletest"
)

// An import produces the expected balances, and a second import changes nothing. At a small scale, only the bundled
// journal is imported twice.
func TestImport(t *testing.T) {
	t.Parallel()
	for _, want := range samples(t) {
		t.Run(want.journal, func(t *testing.T) {
			t.Parallel()
			checkImport(t, want)
		})
	}
}

func checkImport(t *testing.T, want sample) {
	t.Helper()
	s, pool := newEmptyShell(t)
	first := s.runProcess(t, "import", want.journal)
	if first.code != 0 {
		t.Fatalf("import: got exit code %d, want 0:\n%s", first.code, first.stderr)
	}
	out := first.stdout
	if first := fmt.Sprintf("imported: %d new, 0 already imported\ntook ", want.entries); !strings.HasPrefix(out, first) {
		t.Errorf("unexpected summary of the import:\n%s", out)
	}
	for _, lag := range []string{"from commit to published: ", "from commit to shown by the read models: "} {
		if _, text, _ := strings.Cut(out, lag); !strings.Contains(strings.SplitN(text, "\n", 2)[0], "in the median, ") {
			t.Errorf("the import's output lacks the lag %q:\n%s", lag, out)
		}
	}
	t.Log(strings.Join(strings.SplitN(out, "\n", 6)[:4], "; "))
	wantBalances(t, s.mustRun(t, "balances", "-o", "csv"), want.balances, want.ordered)
	wantBalances(t, s.mustRun(t, "balances", "-o", "csv", "--before", want.before), want.balancesBefore, want.ordered)
	audit(t, s, pool, want.journal)

	table := s.mustRun(t, "balances")
	if !strings.HasSuffix(out, "\n\n"+table) {
		t.Errorf("the import's output does not end with the balances\n%s", table)
	}

	if want.ordered && exampletest.Factor() < 1 { // skip the slow second import of the long journal
		return
	}
	stored := countEvents(t, pool)
	again := s.mustRun(t, "import", want.journal)
	if !strings.HasPrefix(again, "already imported: 0 new\n") || !strings.HasSuffix(again, "\n\n"+table) {
		t.Errorf("second import: want no new entries and the same balances, got\n%s", again)
	}
	if n := countEvents(t, pool); n != stored {
		t.Errorf("the second import stored %d events", n-stored)
	}
	audit(t, s, pool, want.journal)
}

// Two processes migrate an empty database and import the same file concurrently. Each entry is posted by one of them.
func TestConcurrentImports(t *testing.T) {
	exampletest.Long(t)
	t.Parallel()
	want := bundledSample(t)
	s, pool := newEmptyShell(t)
	var both sync.WaitGroup
	posted := make([]int, 2)
	for i := range posted {
		both.Go(func() {
			r := s.runProcess(t, "import", want.journal)
			if r.code != 0 {
				t.Errorf("import: got exit code %d, want 0:\n%s", r.code, r.stderr)
			}
			_, _ = fmt.Sscanf(r.stdout, "imported: %d new", &posted[i])
		})
	}
	both.Wait()
	if posted[0]+posted[1] != want.entries {
		t.Errorf("the imports posted %v entries, want %d in total", posted, want.entries)
	}
	audit(t, s, pool, want.journal)
}

func TestStrictImportNeedsOpenAccounts(t *testing.T) {
	exampletest.Long(t)
	t.Parallel()
	s, pool := newShell(t)
	path := journalFile(t,
		"1,2025-01-01,Start,assets:cash,10.00,EUR", "1,2025-01-01,Start,equity,-10.00,EUR",
		"2,2025-01-02,Lunch,expenses:food,4.00,EUR", "2,2025-01-02,Lunch,assets:cash,-4.00,EUR")
	for _, account := range []string{"assets:cash", "equity"} {
		if out := s.mustRun(t, "open", account); out != "opened "+account+"\n" {
			t.Errorf("open printed %q, want a confirmation", out)
		}
	}
	r := s.run(t, "import", "--strict", path)
	for _, text := range []string{"line 4", `"expenses:food"`, "rule account-open", "open it first", "the 1 entries before it are in the ledger"} {
		if !strings.Contains(r.stderr, text) {
			t.Errorf("the error does not contain %q:\n%s", text, r.stderr)
		}
	}
	if r.code != 1 {
		t.Errorf("import: got exit code %d, want 1", r.code)
	}
	if n := countEvents(t, pool); n != 5 {
		t.Errorf("got %d events, want 5 for two accounts and an entry with two postings", n)
	}
	s.mustRun(t, "open", "expenses:food")
	if out := s.mustRun(t, "import", "--strict", path); !strings.HasPrefix(out, "imported: 1 new, 1 already imported\n") {
		t.Errorf("resumed import: want 1 new entry and 1 duplicate, got\n%s", out)
	}
	audit(t, s, pool, path)
}

func TestNeverBelowZero(t *testing.T) {
	exampletest.Long(t)
	t.Parallel()
	s, pool := newShell(t)
	s.mustRun(t, "open", "--never-below-zero", "assets:cash")
	if out := s.mustRun(t, "open", "--never-below-zero", "assets:cash"); out != "assets:cash is already open\n" {
		t.Errorf("second open printed %q, want that the account is already open", out)
	}
	if r := s.run(t, "open", "assets:cash"); r.code != 1 || !strings.Contains(r.stderr, "rule open-once") {
		t.Errorf("open with different terms: got exit code %d, want 1 and rule open-once:\n%s", r.code, r.stderr)
	}
	r := s.run(t, "import", journalFile(t,
		"1,2025-01-01,Start,assets:cash,10.00,EUR", "1,2025-01-01,Start,equity,-10.00,EUR",
		"2,2025-01-02,Lunch,expenses:food,10.01,EUR", "2,2025-01-02,Lunch,assets:cash,-10.01,EUR"))
	if r.code != 1 {
		t.Errorf("import: got exit code %d, want 1", r.code)
	}
	for _, text := range []string{"line 5", `"assets:cash"`, "rule never-below-zero", "would leave -0.01"} {
		if !strings.Contains(r.stderr, text) {
			t.Errorf("the error does not contain %q:\n%s", text, r.stderr)
		}
	}
	if n := countEvents(t, pool); n != 5 {
		t.Errorf("got %d events, want 5 for two accounts and an entry with two postings", n)
	}
}

// badInput is a file that fails to import, with the texts that the error must contain.
type badInput struct {
	text string
	want []string
}

func TestBadInput(t *testing.T) {
	exampletest.Long(t)
	t.Parallel()
	good := "1,2025-01-01,Start,assets:cash,10.00,EUR\n1,2025-01-01,Start,equity,-10.00,EUR\n"
	row := "2,2025-01-02,Lunch,expenses:food,4.00,EUR\n"
	s, pool := newShell(t)
	s.mustRun(t, "import", writeTempFile(t, header+good))
	stored := countEvents(t, pool)
	for name, c := range map[string]badInput{
		"missing column": {text: "txnidx,date,description,account,commodity\n", want: []string{"line 1", `column "amount"`}},
		"empty":          {text: "", want: []string{"line 1", "the file is empty"}},
		"bad number": {text: header + good + row + "2,2025-01-02,Lunch,assets:cash,\"-4,0,0\",EUR\n",
			want: []string{"line 5", `column "amount"`, "-4,0,0", "write all its digits"}},
		"bad date": {text: header + good + strings.ReplaceAll(row, "2025-01-02", "2025-02-30"),
			want: []string{"line 4", `column "date"`, "2025-02-30", "YYYY-MM-DD"}},
		"truncated": {text: header + good + row + "2,2025-01-02,Lunch,ass",
			want: []string{"line 5", "cut off"}},
		"truncated in quotes": {text: header + good + row + "2,2025-01-02,\"Lun",
			want: []string{"line 5"}},
		"NUL": {text: header + good + row + "2,2025-01-02,Lunch,assets\x00cash,-4.00,EUR\n",
			want: []string{"line 5", `column "account"`, "NUL"}},
		"invalid UTF-8": {text: header + good + row + "2,2025-01-02,Lunch,assets:\xff,-4.00,EUR\n",
			want: []string{"line 5", `column "account"`, "UTF-8"}},
		"1 MB field": {text: header + good + row + "2,2025-01-02,Lunch," + strings.Repeat("a", 1<<20) + ",-4.00,EUR\n",
			want: []string{"line 5", `column "account"`}},
		"unbalanced": {text: header + good + row + "2,2025-01-02,Lunch,assets:cash,-4.01,EUR\n",
			want: []string{"line 4", "rule zero-sum", "-0.01"}},
		"padded commodity, unbalanced": {text: header + good + row + "2,2025-01-02,Lunch,assets:cash,-40.00,EUR \n",
			want: []string{"line 4", "sum to -36 EUR"}},
		"one-sided": {text: header + good + row + "2,2025-01-02,Lunch,assets:cash,4.01,USD\n",
			want: []string{"line 4", "rule both-sides"}},
	} {
		t.Run(name, func(t *testing.T) {
			path := writeTempFile(t, c.text)
			r := s.run(t, "import", path)
			if r.code != 1 || r.stdout != "" {
				t.Errorf("got exit code %d and output %q, want 1 and no output", r.code, r.stdout)
			}
			for _, text := range append(c.want, path, "nothing of that entry was stored", "correct the file") {
				if !strings.Contains(r.stderr, text) {
					t.Errorf("the error does not contain %q:\n%s", text, r.stderr)
				}
			}
			if len(r.stderr) > 4000 {
				t.Errorf("the error has %d bytes, want at most 4000", len(r.stderr))
			}
			if n := countEvents(t, pool); n != stored {
				t.Errorf("got %d new events, want 0", n-stored)
			}
		})
	}
}

// Changes of encoding or formatting do not make entries new.
func TestReformattedJournalIsDuplicate(t *testing.T) {
	exampletest.Long(t)
	t.Parallel()
	plain := readFile(t, "testdata", "journal.csv")
	s, pool := newShell(t)
	s.mustRun(t, "import", writeTempFile(t, plain))
	stored := countEvents(t, pool)
	for name, text := range map[string]string{
		"CRLF":            strings.ReplaceAll(plain, "\n", "\r\n"),
		"byte order mark": "\ufeff" + plain,
		"semicolons":      strings.ReplaceAll(plain, `","`, `";"`),
		"decomposed":      strings.ReplaceAll(plain, "é", "e\u0301"),
		"header alone":    header,
	} {
		if out := s.mustRun(t, "import", writeTempFile(t, text)); !strings.HasPrefix(out, "already imported: 0 new\n") {
			t.Errorf("%s: want no new entries, got\n%s", name, out)
		}
	}
	if n := countEvents(t, pool); n != stored {
		t.Errorf("got %d new events, want 0", n-stored)
	}
}

func TestImportMissingFile(t *testing.T) {
	t.Parallel()
	s, _ := newShell(t)
	if r := s.run(t, "import", "nowhere.csv"); r.code != 1 || !strings.Contains(r.stderr, "nowhere.csv") {
		t.Errorf("got exit code %d, want 1 and the file name:\n%s", r.code, r.stderr)
	}
}
