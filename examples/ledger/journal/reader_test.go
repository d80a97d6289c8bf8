package journal

import (
	"errors"
	"io"
	"strings"
	"testing"
	"testing/iotest"
)

const header = "txnidx,date,description,account,amount,commodity\n"

// collect returns the entries up to the end of r or the first error.
func collect(r io.Reader) ([]Entry, error) {
	var entries []Entry
	for e, err := range Read(r, "test.csv") {
		if err != nil {
			return entries, err
		}
		entries = append(entries, e)
	}
	return entries, nil
}

func TestReadGroupsRowsIntoEntries(t *testing.T) {
	t.Parallel()
	input := "comment,commodity,amount,account,txnidx,description,date\n" +
		"\"two\nlines\",EUR,-5.00,assets:cash,7,\"Tea, \"\"green\"\"\",2025-01-31\n" +
		",EUR,5,expenses:tea,7,\"Tea, \"\"green\"\"\",2025-01-31\n" +
		"\n" +
		"\"\",,0.00,a,3,,2024-02-29\n"
	for name, variant := range map[string]string{
		"LF": input, "CRLF": strings.ReplaceAll(input, "\n", "\r\n"),
		"padded": strings.NewReplacer(",EUR,5,expenses:tea,7,", ", EUR , 5E+00 , expenses:tea , 7.0E+00 , ", `""",`, `"" " , `).Replace(input),
		"BOM":    "\ufeff" + input, "no newline at the end": strings.TrimSuffix(input, "\n"),
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			entries, err := collect(iotest.OneByteReader(strings.NewReader(variant)))
			if err != nil || len(entries) != 2 {
				t.Fatalf("%d entries, error %v; want 2 entries", len(entries), err)
			}
			tea, zero := entries[0], entries[1]
			if tea.Line != 2 || tea.Index != "7" || tea.Description != `Tea, "green"` || tea.Date.String() != "2025-01-31" {
				t.Errorf("first entry is %+v", tea)
			}
			if len(tea.Postings) != 2 || tea.Postings[0].Line != 2 || tea.Postings[1].Line != 4 {
				t.Fatalf("postings are %+v; want lines 2 and 4", tea.Postings)
			}
			if p := tea.Postings[0]; p.Account != "assets:cash" || p.Amount.String() != "-5.00" || p.Commodity != "EUR" {
				t.Errorf("first posting is %+v", p)
			}
			if zero.Line != 6 || len(zero.Postings) != 1 || zero.Postings[0].Commodity != "" || zero.Date.String() != "2024-02-29" {
				t.Errorf("second entry is %+v", zero)
			}
		})
	}
}

func TestReadHeaderOnlyIsAnEmptyJournal(t *testing.T) {
	t.Parallel()
	for _, input := range []string{header, strings.TrimSuffix(header, "\n"), "\r\n" + header + "\r\n"} {
		if entries, err := collect(strings.NewReader(input)); err != nil || len(entries) != 0 {
			t.Errorf("%q: %d entries, error %v", input, len(entries), err)
		}
	}
}

// validEntry precedes the bad row in badInputs. Read yields it unless the bad row may belong to it.
const validEntry = "1,2025-01-01,ok,a,1,EUR\n1,2025-01-01,ok,b,-1,EUR\n"

type badInput struct {
	name, input   string
	entries, line int
	column, value string
	reason        string
	remedy        string
}

func journalWithRow(date, amount string) string {
	return header + validEntry + "2," + date + ",x,a," + amount + ",EUR\n"
}

var badInputs = []badInput{
	{"empty file", "", 0, 1, "", "", "the file is empty", "export"},
	{"only a BOM", "\ufeff", 0, 1, "", "", "the file is empty", "export"},
	{"blank lines", "\n\r\n\n", 0, 1, "", "", "the file is empty", "export"},
	{"missing column", "txnidx,date,description,account,commodity\n", 0, 1, "amount", "", "no such column", "hledger print -O csv"},
	{"doubled column", "date," + header, 0, 1, "date", "", "twice", "rename"},
	{"NUL in the header", "a\x00," + header, 0, 1, "", `a\x00`, "NUL", "damaged"},
	{"rounded by a spreadsheet", journalWithRow("2025-01-02", "1.23457E+11"), 1, 4, "amount", "1.23457E+11", "not a plain number", "digits"},
	{"not a number", journalWithRow("2025-01-02", "NaN"), 1, 4, "amount", "NaN", "not a plain number", "digits"},
	{"infinite", journalWithRow("2025-01-02", "-Inf"), 1, 4, "amount", "-Inf", "not a plain number", "digits"},
	{"thousands or decimals", journalWithRow("2025-01-02", `"1,000"`), 1, 4, "amount", "1,000", "ambiguous", "1000 or 1.0000"},
	{"space in the number", journalWithRow("2025-01-02", "1 2"), 1, 4, "amount", "1 2", "not a plain number", "digits"},
	{"empty amount", journalWithRow("2025-01-02", ""), 1, 4, "amount", "", "empty", "hledger print -x"},
	{"too many digits", journalWithRow("2025-01-02", "12345678901234567890"), 1, 4, "amount", "12345678901234567890", "more than 19 digits", "split"},
	{"too many decimals", journalWithRow("2025-01-02", "0.12345678901234567891"), 1, 4, "amount", "0.12345678901234567891", "more than 19 digits", "round"},
	{"month 13", journalWithRow("2012-13-01", "1"), 1, 4, "date", "2012-13-01", "not a valid date", "YYYY-MM-DD"},
	{"February 30", journalWithRow("2012-02-30", "1"), 1, 4, "date", "2012-02-30", "not a valid date", "YYYY-MM-DD"},
	{"day or month", journalWithRow("02/03/2012", "1"), 1, 4, "date", "02/03/2012", "2012-03-02 or 2012-02-03", "YYYY-MM-DD"},
	{"short year", journalWithRow("13.03.12", "1"), 1, 4, "date", "13.03.12", "two digits", "YYYY-MM-DD"},
	{"day number", journalWithRow("45000", "1"), 1, 4, "date", "45000", "day number", "YYYY-MM-DD"},
	{"posting date", "posting-comment," + header + "date:2/30," + validEntry, 0, 2, "posting-comment", "date:2/30", "not a valid date", "YYYY-MM-DD"},
	{"empty date", journalWithRow("", "1"), 1, 4, "date", "", "not a valid date", "YYYY-MM-DD"},
	{"year 0", journalWithRow("0000-01-01", "1"), 1, 4, "date", "0000-01-01", "not a valid date", "YYYY-MM-DD"},
	{"bad posting of the same entry", header + validEntry + "1,2025-01-01,ok,c,x,EUR\n", 0, 4, "amount", "x", "not a plain number", "digits"},
	{"another date", header + validEntry + "1,2025-01-02,ok,c,0,EUR\n", 0, 4, "date", "2025-01-02", "differs from 2025-01-01 at line 2", "txnidx"},
	{"another description", header + validEntry + "1,2025-01-01,no,c,0,EUR\n", 0, 4, "description", "no", `differs from "ok" at line 2`, "txnidx"},
	{"txnidx empty", header + validEntry + ",2025-01-01,ok,c,0,EUR\n", 0, 4, "txnidx", "", "not a whole number", "number the entries"},
	{"txnidx signed", header + validEntry + "+2,2025-01-01,ok,c,0,EUR\n", 0, 4, "txnidx", "+2", "not a whole number", "number the entries"},
	{"txnidx reused", header + validEntry + "2,2025-01-01,x,a,0,EUR\n1,2025-01-01,ok,a,0,EUR\n", 2, 5, "txnidx", "1", "began at line 2", "together"},
	{"open quote", header + validEntry + "2,2025-01-02,\"x\ny,a,1,EUR\n", 0, 4, "description", `x\ny,a,1,EUR\n`, "ends inside a quoted field", "cut off"},
	{"cut in a quote of the last field", header + validEntry + "2,2025-01-02,x,a,1,\"EU", 0, 4, "commodity", "EU", "ends inside a quoted field", "cut off"},
	{"cut in the last row", header + validEntry + "2,2025-01-02,x", 0, 4, "", "", "3 fields and the header 6", "cut off in its last row"},
	{"row too short", header + "2,2025-01-02,x\n" + validEntry, 0, 2, "", "", "3 fields and the header 6", "as many fields"},
	{"row too long", header + validEntry + "2,2025-01-02,x,a,1,EUR,\n", 0, 4, "", "", "7 fields and the header 6", "as many fields"},
	{"bare quote", header + validEntry + "2,2025-01-02,x \"y\",a,1,EUR\n", 0, 4, "", "", "a quote stands in the wrong place", "double the quotes"},
	{"quote in a quoted field", header + validEntry + "2,2025-01-02,\"x\"y\",a,1,EUR\n3,2025-01-02,x,a,1,EUR\n", 0, 4, "", "", "a quote stands in the wrong place", "double the quotes"},
	{"NUL", header + validEntry + "2,2025-01-02,\"x\n\x00\",a,1,EUR\n", 0, 4, "description", `x\n\x00`, "NUL", "damaged"},
	{"invalid UTF-8", header + validEntry + "2,2025-01-02,x,caf\xe9,1,EUR\n", 0, 4, "account", `caf\xe9`, "not UTF-8", "UTF-8"},
	{"a long field", header + validEntry + "2,2025-01-02," + strings.Repeat("y", 1<<20) + ",a,1,EUR\n", 0, 4, "description", strings.Repeat("y", 40) + "…", "longer than 64 KiB", "quote"},
	{"a long quoted field", header + validEntry + "2,2025-01-02,\"" + strings.Repeat("\n", 1<<20) + "\",a,1,EUR\n", 0, 4, "description", strings.Repeat(`\n`, 40) + "…", "longer than 64 KiB", "quote"},
	{"a long row", header + validEntry + strings.Repeat(",", 1<<20), 0, 4, "", "", "longer than 256 KiB", "quote"},
	{"a quote before a long field", header + validEntry + "2,2025-01-02,x \"y\",a,1,EUR\n3,2025-01-02," + strings.Repeat("y", MaxField+1), 0, 4, "", "", "a quote stands in the wrong place", "double the quotes"},
	{"bad row after lines in quotes", header + "2,2025-01-02,\"a\nb\nc\",a,1,EUR\n3,2025-01-02,x,\"y\n\",z,EUR\n", 1, 6, "amount", "z", "not a plain number", "digits"},
	{"many postings", header + strings.Repeat("1,2025-01-01,ok,a,0,EUR\n", MaxPostings+1), 0, MaxPostings + 2, "", "", "more than 1000 postings", "split"},
}

func TestReadRefusesBadInput(t *testing.T) {
	t.Parallel()
	for _, bad := range badInputs {
		t.Run(bad.name, func(t *testing.T) {
			t.Parallel()
			entries, err := collect(strings.NewReader(bad.input))
			var syntax *SyntaxError
			if !errors.As(err, &syntax) || !errors.Is(err, ErrSyntax) {
				t.Fatalf("error is %v; want a *SyntaxError", err)
			}
			if len(entries) != bad.entries {
				t.Errorf("%d entries before the error; want %d", len(entries), bad.entries)
			}
			if syntax.File != "test.csv" || syntax.Line != bad.line || syntax.Column != bad.column || syntax.Value != bad.value {
				t.Errorf("error is %+v; want line %d, column %q, value %q", *syntax, bad.line, bad.column, bad.value)
			}
			if !strings.Contains(syntax.Reason, bad.reason) || !strings.Contains(syntax.Remedy, bad.remedy) {
				t.Errorf("%v: want reason %q and remedy %q", err, bad.reason, bad.remedy)
			}
			if text := err.Error(); len(text) > 500 || strings.ContainsFunc(text, func(r rune) bool { return r < ' ' || r == 0xfffd }) {
				t.Errorf("%q is not safe to print", text)
			}
		})
	}
}

func TestSyntaxErrorText(t *testing.T) {
	t.Parallel()
	_, err := collect(strings.NewReader(journalWithRow("2012-02-30", "1")))
	const want = `journal: read test.csv: line 4, column "date", value "2012-02-30": not a valid date: write it YYYY-MM-DD, such as 2012-02-29`
	if err == nil || err.Error() != want {
		t.Errorf("error is %v; want %s", err, want)
	}
}

// endlessReader yields a field that never ends, which a parser without limits would read forever.
type endlessReader struct{ bytesRead int }

func (e *endlessReader) Read(p []byte) (int, error) {
	if e.bytesRead > 16<<20 {
		return 0, errors.New("asked for more than 16 MiB of one field")
	}
	for i := range p {
		p[i] = 'x'
	}
	e.bytesRead += len(p)
	return len(p), nil
}

func TestReadStopsAtTheLimit(t *testing.T) {
	t.Parallel()
	source := &endlessReader{}
	_, err := collect(io.MultiReader(strings.NewReader(header+"1,2025-01-01,\""), source))
	if !errors.Is(err, ErrSyntax) {
		t.Fatalf("error is %v; want ErrSyntax", err)
	}
	if source.bytesRead > 2*MaxField {
		t.Errorf("read %d bytes of a field limited to %d", source.bytesRead, MaxField)
	}
}

func TestReadReportsFailedReads(t *testing.T) {
	t.Parallel()
	broken := errors.New("disk on fire")
	for _, start := range []string{"", header, header + validEntry, header + validEntry + "2,2025-", header + validEntry + "2,2025-01-01,\"", header + strings.Repeat("\n", 8<<10) + validEntry} {
		for _, cause := range []error{broken, io.ErrUnexpectedEOF, errors.Join(broken, io.EOF)} {
			entries, err := collect(io.MultiReader(strings.NewReader(start), iotest.ErrReader(cause)))
			if !errors.Is(err, cause) || errors.Is(err, ErrSyntax) {
				t.Errorf("after %q: error is %v; want %v", start, err, cause)
			}
			if len(entries) != 0 {
				t.Errorf("after %q: got %d entries, want 0 because the entry may be incomplete", start, len(entries))
			}
		}
	}
}

// In this test, EOF arrives in the same read as a row with a stray quote, and more rows follow that row.
func TestReadDistinguishesStrayQuoteFromTruncation(t *testing.T) {
	t.Parallel()
	aligned := header + strings.Repeat("\n", 4096-len(header)) // the next read is the last
	input := aligned + "2,2025-01-02,\"x\"y\",a,1,EUR\n3,2025-01-02,x,a,1,EUR\n"
	_, err := collect(iotest.DataErrReader(strings.NewReader(input)))
	var syntax *SyntaxError
	if !errors.As(err, &syntax) || !strings.Contains(syntax.Reason, "wrong place") || syntax.Line != 4096-len(header)+2 {
		t.Errorf("error is %v; want a quote in the wrong place at line %d", err, 4096-len(header)+2)
	}
}

func TestReadStopsEarly(t *testing.T) {
	t.Parallel()
	count := 0
	for range Read(strings.NewReader(journalWithRow("2025-01-02", "1")+"3,2025-01-02,x,a,bad,EUR\n"), "test.csv") {
		count++
		break
	}
	if count != 1 {
		t.Errorf("%d entries; want to stop after 1", count)
	}
}

func TestPaddedKeyMatchesEarlierReleases(t *testing.T) {
	t.Parallel()
	entries, err := collect(strings.NewReader(header + "1,2025-01-01, Tea ,a,0,EUR\n2,2025-01-01,Jam,a,0,EUR\n"))
	if err != nil || len(entries) != 2 {
		t.Fatalf("got %+v, %v; want 2 entries", entries, err)
	}
	earlier := entries[0]
	earlier.Description = " Tea "
	if entries[0].Description != "Tea" || entries[0].PaddedKey != NewKeyer().Key(earlier) || entries[1].PaddedKey != "" {
		t.Errorf("got %+v, want a trimmed description and a PaddedKey for the first entry only", entries)
	}
}
