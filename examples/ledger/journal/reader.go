package journal

import (
	"errors"
	"fmt"
	"io"
	"iter"
	"slices"
	"strings"

	"github.com/daybook-go/daybook/examples/shared/table"
)

const (
	// MaxField is the maximum size of a field in bytes, including quotes.
	MaxField = table.MaxField
	// MaxRow is the maximum size of a row in bytes, including all its lines.
	MaxRow = table.MaxRow
	// MaxPostings is the maximum number of postings in one entry.
	MaxPostings = 1000
)

var format = table.Format{
	Required: []string{"txnidx", "date", "description", "account", "amount", "commodity"},
	Optional: []string{"posting-comment"},
	Remedy:   "export the journal again with: hledger print -O csv",
}

// Read returns an iterator over the entries of r, in file order. file is the name used in errors. The first error is
// yielded with a zero Entry and ends the iteration.
//
// The iterator consumes r, so it can be used only once. Stopping early leaves r at an unspecified offset. Read never
// closes r. It logs the columns that it ignores.
func Read(r io.Reader, file string) iter.Seq2[Entry, error] { return ReadWith(r, file, nil) }

// ReadWith is like [Read], but passes the warnings about ignored columns to warn.
func ReadWith(r io.Reader, file string, warn func(warning string)) iter.Seq2[Entry, error] {
	return func(yield func(Entry, error) bool) {
		err := readEntries(r, warn, func(e Entry) bool { return yield(e, nil) })
		var bad *table.Error
		switch {
		case errors.As(err, &bad):
			yield(Entry{}, &SyntaxError{File: file, Line: bad.Line, Column: bad.Column, Value: bad.Value, Reason: bad.Reason, Remedy: bad.Remedy})
		case err != nil:
			yield(Entry{}, fmt.Errorf("journal: read %s: %w", file, err))
		}
	}
}

// readEntries groups consecutive rows with the same txnidx.
func readEntries(r io.Reader, warn func(string), yield func(Entry) bool) error {
	f := format
	f.Warn = warn
	rows, err := table.Open(r, f)
	if err != nil {
		return err
	}
	src := newRowSource(rows)
	firstLines := make(map[uint64]int) // by txnidx
	var e Entry
	padded := paddedKeyer{keys: NewKeyer()}
	for {
		row, err := src.next()
		if err == io.EOF { // not errors.Is: a read error may wrap io.EOF
			if len(e.Postings) > 0 {
				yield(padded.finish(e))
			}
			return nil
		}
		if err != nil {
			return err
		}
		number, err := parseTxnidx(row)
		if err != nil {
			return err
		}
		if first, seen := firstLines[number]; !seen || first != e.Line {
			if len(e.Postings) > 0 && !yield(padded.finish(e)) {
				return nil
			}
			if seen {
				return row.Invalid("txnidx", fmt.Sprintf("the entry that began at line %d continues after another entry", first),
					"keep the rows of an entry together and give each entry its own txnidx")
			}
			firstLines[number] = row.Line
			e = Entry{Line: row.Line, Index: strings.Clone(row.Get("txnidx"))}
		}
		if err := src.addRow(&e, row); err != nil {
			return err
		}
		padded.add(row)
	}
}

// paddedKeyer collects an entry's text as it is written, to compute its PaddedKey.
type paddedKeyer struct {
	keys        *Keyer
	description string
	accounts    []string
	commodities []string
}

func (p *paddedKeyer) add(row table.Row) {
	if len(p.commodities) == 0 {
		p.description = strings.ReplaceAll(row.Raw("description"), "\t", " ")
	}
	account, _ := cutBrackets(strings.Clone(row.Get("account")))
	p.accounts = append(p.accounts, account)
	p.commodities = append(p.commodities, strings.Clone(row.Raw("commodity")))
}

func (p *paddedKeyer) finish(e Entry) Entry {
	written, differs := e, p.description != e.Description
	written.Description, written.Postings = p.description, slices.Clone(e.Postings)
	for i, commodity := range p.commodities {
		written.Postings[i].Account = p.accounts[i]
		written.Postings[i].Commodity = commodity
		differs = differs || commodity != e.Postings[i].Commodity || p.accounts[i] != e.Postings[i].Account
	}
	p.accounts = nil
	p.commodities = nil
	if differs {
		e.PaddedKey = p.keys.Key(written)
	}
	return e
}
