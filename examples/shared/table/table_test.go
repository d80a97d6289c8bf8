package table_test

import (
	"errors"
	"io"
	"slices"
	"strings"
	"testing"
	"testing/iotest"

	"golang.org/x/text/encoding/unicode"

	"github.com/daybook-go/daybook/examples/shared/table"
)

// read returns the fields of all rows, and the line of the last row.
func read(text string) (fields []string, line int, err error) {
	r, err := table.Open(iotest.OneByteReader(strings.NewReader(text)), table.Format{Required: []string{"name", "unit-price"}})
	for err == nil {
		var row table.Row
		if row, err = r.Read(); err == nil {
			fields, line = append(fields, row.Get("name"), row.Get("unit-price")), row.Line
		}
	}
	return fields, line, err
}

func utf16(t *testing.T, text string, order unicode.Endianness, bom unicode.BOMPolicy) string {
	t.Helper()
	encoded, err := unicode.UTF16(order, bom).NewEncoder().String(text)
	if err != nil {
		t.Fatal(err)
	}
	return encoded
}

const (
	body  = "thé 🍵,2\njam,3\n"
	plain = "name,unit-price\n" + body
)

func TestEquivalentFormatsReadTheSame(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		text string
		line int
	}{
		"BOM":             {"\ufeff" + plain, 3},
		"UTF-16LE":        {utf16(t, plain, unicode.LittleEndian, unicode.UseBOM), 3},
		"UTF-16BE":        {utf16(t, plain, unicode.BigEndian, unicode.UseBOM), 3},
		"CRLF":            {strings.ReplaceAll(plain, "\n", "\r\n"), 3},
		"CR":              {strings.ReplaceAll(plain, "\n", "\r"), 3},
		"semicolons":      {"sep=;\n" + strings.ReplaceAll(plain, ",", ";"), 4},
		"tabs":            {strings.ReplaceAll(plain, ",", "\t"), 3},
		"padded":          {" name , unit-price\n thé 🍵\u00a0,\t2 \n jam , 3 ", 3},
		"padded quotes":   {` "name" ; "unit-price" ` + "\n" + `  "thé 🍵"  ; " 2" ` + "\n" + `"jam" ;"3" `, 3},
		"header case":     {" NAME,Unit Price \n" + body, 3},
		"exact name wins": {"Name,name,unit-price\nx,thé 🍵,2\nx,jam,3", 3},
		"blank rows":      {"name,unit-price\n,\n  \n" + body + ",,,\n", 5},
		"title":           {"Prices of 5\" jars; May\nName,shop\n\n" + plain, 6},
	} {
		got, line, err := read(c.text)
		if err != io.EOF || line != c.line || !slices.Equal(got, []string{"thé 🍵", "2", "jam", "3"}) {
			t.Errorf("%s: got %q up to line %d, %v", name, got, line, err)
		}
	}
}

func TestErrorsNameTheCause(t *testing.T) {
	t.Parallel()
	for want, text := range map[string]string{
		"above the header":            body + "name,unit-price\n",
		"twice":                       "NAME,Name,unit-price\n",
		`line 2, column "unit-price"`: "Prices\nname;cost\n",
		"workbook":                    "PK\x03\x04\x14\x00",
		"contains ',' in quotes":      plain + "tea,1,50\n",
	} {
		var bad *table.Error
		if _, _, err := read(text); !errors.As(err, &bad) || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

func TestTextThatIsNotUTF8IsRefused(t *testing.T) {
	t.Parallel()
	for name, text := range map[string]string{
		"Latin-1":          plain + "th\xe9,1\n",
		"cut UTF-16":       utf16(t, plain+"tea,1", unicode.LittleEndian, unicode.UseBOM) + "0",
		"UTF-16LE, no BOM": utf16(t, plain, unicode.LittleEndian, unicode.IgnoreBOM),
		"UTF-16BE, no BOM": utf16(t, plain, unicode.BigEndian, unicode.IgnoreBOM),
		"UTF-32":           "\xff\xfe\x00\x00n\x00\x00\x00",
	} {
		if _, _, err := read(text); !errors.As(err, new(*table.Error)) || !strings.Contains(err.Error(), "save the file as UTF-8") {
			t.Errorf("%s: got %v, want the advice to save it as UTF-8", name, err)
		}
	}
}

func TestParseNumber(t *testing.T) {
	t.Parallel()
	for want, spellings := range map[table.Number][]string{
		{Plain: "-12"}:                               {" -12 ", "12-", "(12)", "\u221212"},
		{Plain: "1234.5", Mark: '.'}:                 {"+1234.5", "1,234.5", "1'234.5"},
		{Plain: "1234.5", Mark: ','}:                 {"1234,5", "1.234,5", "1\u202f234,5"},
		{Plain: "1234567", Mark: '.'}:                {"1,234,567", "12,34,567"},
		{Plain: "0.125", Mark: ','}:                  {"0,125"},
		{Plain: "1.250", Mark: ',', Ambiguous: true}: {"1,250"},
		{Plain: "978.81", Mark: '.'}:                 {"9.7881E+02", "9.788100e2", "+9.7881E+002"},
		{Plain: "-0.05", Mark: ','}:                  {"-5,00E-02", "(5,0E-2)", "-,05"},
		{Plain: "1250", Mark: '.'}:                   {"1.250E+03"},
		{Plain: "100000"}:                            {"1e5"},
		{Plain: "123456789012", Mark: '.'}:           {"1.23456789012E+11"},
		{}:                                           {"", "-", "(-1)", "1.23457E+11", "1E", "1E+999", "1,000.5E+02", "1,2,3", "1.234.5", "12,34.5", "1 2", "5 EUR"},
	} {
		for _, text := range spellings {
			if got, ok := table.ParseNumber(text); got != want || ok != (want.Plain != "") {
				t.Errorf("%q: got %+v, %v; want %+v", text, got, ok, want)
			}
		}
	}
}

func TestTextBesideQuotesIsRejected(t *testing.T) {
	t.Parallel()
	for _, field := range []string{`"a" "b"`, `"a" b`, `a "b"`} {
		if got, _, err := read("name,unit-price\n" + field + ",2\n"); len(got) > 0 || !strings.Contains(err.Error(), "quote") {
			t.Errorf("%s: read as %q: %v", field, got, err)
		}
	}
}
