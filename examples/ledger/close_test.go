package main

import (
	"context"
	"fmt"
	"io"
	"path/filepath"
	"strings"
	"testing"

	"github.com/daybook-go/daybook/examples/ledger/reports"
	"github.com/daybook-go/daybook/examples/shared/exampletest"
	"github.com/daybook-go/daybook/projection/admin"
)

func TestCloseKeepsBalances(t *testing.T) {
	exampletest.Long(t)
	t.Parallel()
	for _, want := range samples(t) {
		t.Run(filepath.Base(want.journal), func(t *testing.T) {
			t.Parallel()
			s, pool := newShell(t)
			check := func() {
				t.Helper()
				wantBalances(t, s.mustRun(t, "balances", "-o", "csv"), want.balances, want.ordered)
				wantBalances(t, s.mustRun(t, "balances", "-o", "csv", "--before", want.before), want.balancesBefore, want.ordered)
			}
			s.mustRun(t, "import", want.journal)
			s.mustRun(t, "close", want.before[:4])
			if n := exampletest.QueryValue[int](t, pool, "SELECT count(*) FROM daybook.streams WHERE stream_id LIKE 'account-%' AND truncated_before <> version"); n > 0 {
				t.Errorf("%d accounts have not started a new period", n)
			}
			if out := s.mustRun(t, "import", want.journal); !strings.Contains(out, "already imported: 0 new") {
				t.Errorf("the second import printed:\n%s", out)
			}
			check()
			p := program{stderr: io.Discard, databaseURL: s.url}
			exampletest.Check(t, p.withLedger(t.Context(), mode{reports: fromStream}, func(ctx context.Context, _ *ledger) error {
				ops := admin.New(pool, "")
				for _, name := range []string{reports.Balances.Name, reports.Movements.Name} {
					if err := ops.Rebuild(ctx, name); err != nil {
						return err
					}
					if err := ops.Wait(ctx, name, nil); err != nil {
						return err
					}
				}
				return nil
			}))
			check()
		})
	}
}

func TestClosedYearRefusesPostings(t *testing.T) {
	exampletest.Long(t)
	t.Parallel()
	s, pool := newShell(t)
	entry := func(date, from, to string) string {
		return journalFile(t, fmt.Sprintf("1,%s,Move,%s,-5,EUR", date, from), fmt.Sprintf("1,%s,Move,%s,5,EUR", date, to))
	}
	s.mustRun(t, "import", entry("2020-12-31", "a", "b"))

	// The first run stops at the second account.
	exampletest.Exec(t, pool, "ALTER TABLE daybook.streams ADD CONSTRAINT broken CHECK (stream_id <> 'account-b' OR truncated_before = 0)")
	if r := s.run(t, "close", "2020"); r.code != 1 || !strings.Contains(r.stderr, "run the same command again") {
		t.Errorf("got exit code %d:\n%s", r.code, r.stderr)
	}
	exampletest.Exec(t, pool, "ALTER TABLE daybook.streams DROP CONSTRAINT broken")
	for _, want := range []string{"1 accounts carried forward, 1 already closed", "0 accounts carried forward, 2 already closed"} {
		if out := s.mustRun(t, "close", "2020"); !strings.Contains(out, want) {
			t.Errorf("got %q, want %q", out, want)
		}
	}

	s.mustRun(t, "import", entry("2021-01-01", "b", "later"))
	for _, accounts := range [][2]string{{"a", "b"}, {"later", "new"}, {"new", "newer"}} {
		if r := s.run(t, "import", entry("2020-06-01", accounts[0], accounts[1])); r.code != 1 || !strings.Contains(r.stderr, fmt.Sprintf("%q: rule year-open", accounts[0])) {
			t.Errorf("%v: got exit code %d:\n%s", accounts, r.code, r.stderr)
		}
	}
	if out := s.mustRun(t, "history", "a"); !strings.Contains(out, "closed 2020") || !strings.Contains(out, "  -5 EUR") {
		t.Errorf("history:\n%s", out)
	}
	for _, year := range []string{"20", "9999", "last"} {
		if r := s.run(t, "close", year); r.code != 1 || !strings.Contains(r.stderr, "not a year that has ended") {
			t.Errorf("close %s: got exit code %d:\n%s", year, r.code, r.stderr)
		}
	}
}
