package main

import (
	"context"
	"encoding/csv"
	"fmt"
	"io"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/govalues/decimal"

	"github.com/daybook-go/daybook/examples/ledger/api"
	"github.com/daybook-go/daybook/examples/ledger/journal"
	"github.com/daybook-go/daybook/examples/ledger/reports"
	"github.com/daybook-go/daybook/examples/shared/exampletest"
)

// inLedger calls do while the read models of s are kept up to date.
func (s shell) inLedger(t *testing.T, do func(context.Context, *ledger) error) {
	t.Helper()
	p := program{stderr: io.Discard, databaseURL: s.url}
	exampletest.Check(t, p.withLedger(t.Context(), mode{reports: fromStream}, do))
}

// bankEntry returns the rows of a journal entry that moves an amount to the account "bank".
func bankEntry(id int, date, description, amount, commodity string) string {
	return fmt.Sprintf("%[1]d,%[2]s,%[3]s,bank,%[4]s,%[5]s\n%[1]d,%[2]s,%[3]s,income,-%[4]s,%[5]s", id, date, description, amount, commodity)
}

func TestStatementsCloseAtTheBalances(t *testing.T) {
	exampletest.Long(t)
	t.Parallel()
	for _, want := range samples(t) {
		t.Run(filepath.Base(want.journal), func(t *testing.T) {
			t.Parallel()
			s, _ := newShell(t)
			s.mustRun(t, "import", want.journal)
			accounts := map[string]bool{}
			for _, e := range readEntries(t, want.journal) {
				for _, p := range e.Postings {
					accounts[p.Account] = true
				}
			}
			end, err := journal.ParseDate(want.before)
			exampletest.Check(t, err)
			period, err := reports.ParsePeriod(end.Time().AddDate(0, -1, 0).Format("2006-01"), "")
			exampletest.Check(t, err)

			closing := csvRow("account", "commodity", "balance")
			s.inLedger(t, func(ctx context.Context, l *ledger) error {
				for name := range accounts {
					err := reports.Statement(ctx, l.pool, name, period, func(line reports.StatementLine) error {
						if line.Kind == reports.ClosingLine && !line.Balance.IsZero() {
							closing += csvRow(name, line.Commodity, line.Balance.String())
						}
						return nil
					})
					if err != nil {
						return err
					}
				}
				return nil
			})
			wantBalances(t, closing, want.balancesBefore, false)
		})
	}
}

func TestStatementHasTwoDates(t *testing.T) {
	exampletest.Long(t)
	t.Parallel()
	s, _ := newShell(t)
	// wantStatement compares February's lines, and returns the latest time of recording among them.
	wantStatement := func(knownAt string, want ...string) (recorded string) {
		t.Helper()
		out := s.mustRun(t, "statement", "bank", "--month", "2024-02", "--known-at", knownAt, "-o", "csv")
		rows, err := csv.NewReader(strings.NewReader(out)).ReadAll()
		exampletest.Check(t, err)
		var got []string
		for _, row := range rows[1:] {
			recorded = max(recorded, row[5])
			got = append(got, strings.Join(slices.Delete(row, 5, 7), "|"))
		}
		if !slices.Equal(got, want) {
			t.Errorf("known at %q: got\n%s\nwant\n%s", knownAt, strings.Join(got, "\n"), strings.Join(want, "\n"))
		}
		return recorded
	}

	s.mustRun(t, "import", journalFile(t,
		bankEntry(1, "2024-01-31", "Before", "100.00", "EUR"),
		bankEntry(2, "2024-03-01", "After", "1000.00", "EUR"),
		bankEntry(3, "2024-02-29", "=Last day", "20.00", "EUR")))
	asSent := []string{"2024-02-01|opening||100.00|EUR|", "2024-02-29|posting|20.00|120.00|EUR|'=Last day", "2024-02-29|closing||120.00|EUR|"}
	sent := wantStatement("", asSent...)

	s.mustRun(t, "import", journalFile(t,
		bankEntry(1, "2024-02-01", "Late", "3.00", "EUR"),
		bankEntry(2, "2023-12-24", "Later", "0.50", "EUR"),
		bankEntry(3, "2024-01-10", "Shares", "7", "ACME")))
	s.mustRun(t, "close", "2024")
	wantStatement("",
		"2024-02-01|opening||7|ACME|", "2024-02-29|closing||7|ACME|",
		"2024-02-01|opening||100.50|EUR|", "2024-02-01|posting|3.00|103.50|EUR|Late",
		"2024-02-29|posting|20.00|123.50|EUR|'=Last day", "2024-02-29|closing||123.50|EUR|")
	wantStatement(sent, asSent...)
	wantStatement("2024-03-01", "2024-02-01|opening||0||", "2024-02-29|closing||0||")

	if out := s.mustRun(t, "statement", "bank", "--month", "2024-02"); !strings.HasSuffix(out, " 123.50  EUR\n") {
		t.Errorf("the table does not end with the closing balance:\n%s", out)
	}
	if r := s.run(t, "statement", "bnak", "--month", "2024-02"); r.code != 1 || !strings.Contains(r.stderr, `"bnak" was never opened`) {
		t.Errorf("an unknown account: got %+v", r)
	}
}

// The statement has more than one page, and a back-dated entry arrives after its opening balance.
func TestStatementIgnoresPostingsThatArriveMeanwhile(t *testing.T) {
	exampletest.Long(t)
	t.Parallel()
	s, _ := newShell(t)
	rows := append(slices.Repeat([]string{"1,2024-02-10,Many,bank,1,EUR"}, 600), "1,2024-02-10,Many,income,-600,EUR")
	s.mustRun(t, "import", journalFile(t, rows...))
	late := readEntries(t, journalFile(t, bankEntry(1, "2024-02-20", "Late", "5", "EUR")))[0]
	period, err := reports.ParsePeriod("2024-02", "")
	exampletest.Check(t, err)

	var balance decimal.Decimal
	s.inLedger(t, func(ctx context.Context, l *ledger) error {
		return reports.Statement(ctx, l.pool, "bank", period, func(line reports.StatementLine) error {
			balance = line.Balance
			if line.Kind != reports.OpeningLine {
				return nil
			}
			posted, err := l.book.Post(ctx, "late", late)
			if err != nil {
				return err
			}
			return l.waitForReports(ctx, posted.Token)
		})
	})
	if balance.String() != "600" {
		t.Errorf("the statement closes at %s, want 600", balance)
	}
}

func TestReportsRefuseBadArguments(t *testing.T) {
	t.Parallel()
	for args, want := range map[string]string{
		"statement bank":                                      `--month "" is not a month: write it YYYY-MM`,
		"statement bank --month 2024-13":                      `--month "2024-13" is not a month`,
		"statement bank --month 2024-02-01":                   `--month "2024-02-01" is not a month`,
		"statement bank --month 2024-02 --known-at yesterday": `--known-at "yesterday" is neither a day nor a time`,
		"statement bank --month 2024-02 -o pdf":               `--output "pdf" is unknown`,
		"search":                                              "name the words",
		"search rent --limit 0":                               "--limit 0 is out of range",
		"export-history":                                      "name the directory",
	} {
		if r := (shell{url: "no database is needed"}).run(t, strings.Fields(args)...); r.code != 1 || !strings.Contains(r.stderr, want) {
			t.Errorf("%s: got %+v, want %q", args, r, want)
		}
	}
}

func TestStatementAndSearchOverHTTP(t *testing.T) {
	exampletest.Long(t)
	t.Parallel()
	s, pool := newShell(t)
	_, c := s.serveChecked(t, newCheckingTransport(t))
	posted := c.post(t, "lunch", entryJSON("", "expenses:food", "assets:cash", "4.00"))
	token := posted.header.Get(api.TokenHeader)
	const statement = "/accounts/assets:cash/statement?month=2025-01"
	for _, path := range []string{statement, "/search?q=lunch"} { // no worker runs yet
		c.get(t, path+"&wait=50ms", api.TokenHeader, token).wantStatus(t, http.StatusServiceUnavailable, "")
	}

	s.work(t)
	for path, want := range map[string]string{
		statement:                          `"amount":"-4.00","balance":"-4.00"}],"closing":"-4.00"`,
		statement + "&known-at=9999-12-31": `"closing":"-4.00"`,
		statement + "&known-at=2025-02-03T09:30:00+01:00": `"postings":[],"closing":"0"`,
		"/search?q=LUN":    posted.body.Key,
		"/search?q=dinner": `{"entries":[],"total":0}`,
	} {
		got := c.get(t, path, api.TokenHeader, token, "Prefer", "wait=30")
		if got.wantStatus(t, http.StatusOK, ""); !strings.Contains(got.text, want) {
			t.Errorf("%s: got %s, want %s", path, got.text, want)
		}
	}
	for _, path := range []string{
		statement + "-31", statement + "&knownAt=2025-02-03", statement + "&month=2025-02", statement + "&known-at=soon",
		"/search?q=100%", "/search?q=%00", "/search?limit=1001", "/search?after=x", "/search?q=" + strings.Repeat("a+", 5000),
	} {
		c.do(t, invalidRequestContext(t), http.MethodGet, path, "").wantStatus(t, http.StatusBadRequest, "syntax")
	}
	c.get(t, "/accounts/none/statement?month=2025-01").wantStatus(t, http.StatusNotFound, "no-account")

	exampletest.Exec(t, pool, `
INSERT INTO readmodels.postings_v1 (account, version, date, recorded_at, entry, description, amount, commodity)
SELECT 'assets:cash', n, '2025-01-01', now(), '', '', 1, 'EUR' FROM generate_series(100, 10100) n`)
	c.get(t, statement).wantStatus(t, http.StatusUnprocessableEntity, "long-statement")
}
