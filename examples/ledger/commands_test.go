package main

import (
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/examples/shared/exampletest"
)

// countEvents returns the number of stored events.
func countEvents(t *testing.T, pool *pgxpool.Pool) int {
	t.Helper()
	var n int
	if err := pool.QueryRow(t.Context(), "SELECT count(*) FROM daybook.events").Scan(&n); err != nil {
		t.Fatal(err)
	}
	return n
}

func TestReverse(t *testing.T) {
	exampletest.Long(t)
	t.Parallel()
	s, pool := newShell(t)
	path := journalFile(t,
		"1,2025-01-01,Start,assets:cash,10.00,EUR", "1,2025-01-01,Start,equity,-10.00,EUR",
		"2,2025-01-02,Lunch,expenses:food,4.00,EUR", "2,2025-01-02,Lunch,assets:cash,-4.00,EUR")
	s.mustRun(t, "import", path)
	key := entryKeyPrefix(t, s, "expenses:food", "Lunch")

	out := s.mustRun(t, "reverse", key, "--date", "2025-02-01")
	if !strings.Contains(out, "2025-02-01  Reversal of: Lunch, 2 postings\nreverses "+key) {
		t.Errorf("unexpected output of reverse:\n%s", out)
	}
	wantBalances(t, s.mustRun(t, "balances", "-o", "csv"),
		"\"account\",\"commodity\",\"balance\"\n\"assets:cash\",\"EUR\",\"10.00\"\n\"equity\",\"EUR\",\"-10.00\"\n", true)
	// The reversal is dated February 1, so earlier balances are unchanged.
	if before := s.mustRun(t, "balances", "-o", "csv", "--before", "2025-02-01"); !strings.Contains(before, `"expenses:food","EUR","4.00"`) {
		t.Errorf("balances before the reversal lack the lunch:\n%s", before)
	}
	stored := countEvents(t, pool)
	if r := s.run(t, "reverse", key); r.code != 1 || !strings.Contains(r.stderr, "rule reversed-once") {
		t.Errorf("second reversal: got exit code %d, want 1 and rule reversed-once:\n%s", r.code, r.stderr)
	}
	for prefix, want := range map[string]string{"ffffffffffffffff": "no such entry", "xyz": "is not a key prefix"} {
		if r := s.run(t, "reverse", prefix); r.code != 1 || !strings.Contains(r.stderr, want) {
			t.Errorf("reverse %s: got exit code %d, want 1 and an explanation:\n%s", prefix, r.code, r.stderr)
		}
	}
	if out := s.mustRun(t, "import", path); !strings.HasPrefix(out, "already imported: 0 new\n") {
		t.Errorf("import after the reversal: want no new entries, got\n%s", out)
	}
	if n := countEvents(t, pool); n != stored {
		t.Errorf("got %d new events, want 0", n-stored)
	}
	// A reversal can itself be reversed.
	s.mustRun(t, "reverse", entryKeyPrefix(t, s, "expenses:food", "Reversal of: Lunch"))
	if balances := s.mustRun(t, "balances", "-o", "csv"); !strings.Contains(balances, `"expenses:food","EUR","4.00"`) {
		t.Errorf("balances lack the lunch after reversing its reversal:\n%s", balances)
	}
}

// entryKeyPrefix returns the key prefix that the account's history shows for the posting with the given description.
func entryKeyPrefix(t *testing.T, s shell, account, description string) string {
	t.Helper()
	history := s.mustRun(t, "history", account)
	for line := range strings.Lines(history) {
		if before, ok := strings.CutSuffix(strings.TrimSpace(line), "  "+description); ok {
			return strings.Fields(before)[3]
		}
	}
	t.Fatalf("%q is not in the history\n%s", description, history)
	return ""
}

func TestHistory(t *testing.T) {
	exampletest.Long(t)
	t.Parallel()
	s, _ := newShell(t)
	s.mustRun(t, "open", "--never-below-zero", "assets:cash")
	s.mustRun(t, "import", journalFile(t,
		"1,2025-01-01,Start,assets:cash,10.00,EUR", "1,2025-01-01,Start,equity,-10.00,EUR",
		"2,2025-01-02,Lunch,expenses:food,4.00,EUR", "2,2025-01-02,Lunch,assets:cash,-4.00,EUR"))
	now := s.mustRun(t, "history", "assets:cash")
	if !strings.HasPrefix(now, "1  opened, never below zero\n2  posted  2025-01-01  ") ||
		!strings.HasSuffix(now, "\n\nat version 3: open, never below zero\n  6.00 EUR\n") {
		t.Errorf("unexpected history:\n%s", now)
	}
	then := s.mustRun(t, "history", "assets:cash", "--at", "2")
	if strings.Contains(then, "Lunch") || !strings.HasSuffix(then, "\n\nat version 2: open, never below zero\n  10.00 EUR\n") {
		t.Errorf("unexpected history at version 2:\n%s", then)
	}
	for args, want := range map[string]string{
		"assets:nothing": "never opened", "assets:cash --at 4": "later than the last version", "assets:cash --at 0": "not a version",
	} {
		if r := s.run(t, append([]string{"history"}, strings.Fields(args)...)...); r.code != 1 || !strings.Contains(r.stderr, want) {
			t.Errorf("history %s: got exit code %d, want 1 and an explanation:\n%s", args, r.code, r.stderr)
		}
	}
}

func TestBalancesValidatesArguments(t *testing.T) {
	exampletest.Long(t)
	t.Parallel()
	s, _ := newShell(t)
	if out := s.mustRun(t, "balances", "-o", "csv"); out != "\"account\",\"commodity\",\"balance\"\n" {
		t.Errorf("got balances %q for an empty ledger, want only the header", out)
	}
	for args, want := range map[string]string{
		"--before 2013-13-01": "YYYY-MM-DD", "-o xml": "use table or csv", "everything": "unknown command",
	} {
		if r := s.run(t, append([]string{"balances"}, strings.Fields(args)...)...); r.code != 1 || !strings.Contains(r.stderr, want) {
			t.Errorf("balances %s: got exit code %d, want 1 and an explanation:\n%s", args, r.code, r.stderr)
		}
	}
}

func TestMissingArgumentIsNamed(t *testing.T) {
	t.Parallel()
	s := shell{url: "postgres://127.0.0.1:1/none"} // every command fails before it connects
	for command, want := range map[string]string{
		"import": "name the journal: ledger import FILE", "reverse": "name the entry: ledger reverse ENTRY",
		"open": "name the account: ledger open ACCOUNT", "history": "name the account: ledger history ACCOUNT",
	} {
		if r := s.run(t, command); r.code != 1 || r.stderr != "ledger: "+want+"\n" {
			t.Errorf("%s: %d %q, want %q", command, r.code, r.stderr, want)
		}
		if r := s.run(t, command, "a", "b"); r.code != 1 || !strings.Contains(r.stderr, "not 2") {
			t.Errorf("%s with two arguments: got exit code %d and %q, want 1 and the argument count", command, r.code, r.stderr)
		}
	}
}

func TestHelp(t *testing.T) {
	t.Parallel()
	out := shell{}.mustRun(t, "-h")
	for _, command := range []string{"import", "balances", "reverse", "history", "open", "serve", "work"} {
		if !strings.Contains(out, "\n  "+command+" ") {
			t.Errorf("the help does not name %s:\n%s", command, out)
		}
	}
}

// A zero posting is accepted, and leaves no row.
func TestZeroLeavesNoRow(t *testing.T) {
	exampletest.Long(t)
	t.Parallel()
	s, pool := newShell(t)
	s.mustRun(t, "import", journalFile(t,
		"1,2025-01-01,Waived,assets:cash,0.00,EUR", "1,2025-01-01,Waived,expenses:fees,0.00,EUR",
		"2,2025-01-01,Out,assets:cash,-5.00,EUR", "2,2025-01-01,Out,expenses:fees,5.00,EUR",
		"3,2025-01-01,Back,assets:cash,5.00,EUR", "3,2025-01-01,Back,expenses:fees,-5.00,EUR"))
	if out := s.mustRun(t, "balances", "-o", "csv"); out != "\"account\",\"commodity\",\"balance\"\n" {
		t.Errorf("got balances %q, want only the header", out)
	}
	for _, table := range []string{"balances", "movements"} {
		var n int
		if err := pool.QueryRow(t.Context(), "SELECT count(*) FROM readmodels."+table).Scan(&n); err != nil || n != 0 {
			t.Errorf("%s has %d rows, want none: %v", table, n, err)
		}
	}
}

// countEntries returns the number of stored entries.
func countEntries(t *testing.T, pool *pgxpool.Pool) (n int) {
	t.Helper()
	if err := pool.QueryRow(t.Context(), "SELECT count(*) FROM daybook.events WHERE stream_id LIKE 'entry-%' AND version = 1").Scan(&n); err != nil {
		t.Fatal(err)
	}
	return n
}
