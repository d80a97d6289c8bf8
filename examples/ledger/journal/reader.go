package journal

import (
	"errors"
	"fmt"
	"io"
	"iter"
	"slices"
	"strings"

	"github.com/daybook-go/daybook/examples/internal/table"
)

const (
	// MaxField is the longest field in bytes, quotes included.
	MaxField = table.MaxField
	// MaxRow is the longest row in bytes, all its lines together.
	MaxRow = table.MaxRow
	// MaxPostings is the largest number of postings in one entry.
	MaxPostings = 1000
)

var format = table.Format{
	Required: []string{"txnidx", "date", "description", "account", "amount", "commodity"},
	Optional: []string{"posting-comment"},
	Remedy:   "export the journal again with: hledger print -O csv",
}

// Read delivers the entries of r in the order of the file; file is the name
// that errors carry. The first error ends the sequence and comes with a zero
// Entry. The sequence reads r as it goes, so it can be ranged over once, and
// stopping early leaves r somewhere in the middle. Read never closes r.
func Read(r io.Reader, file string) iter.Seq2[Entry, error] {
	return func(yield func(Entry, error) bool) {
		err := readEntries(r, func(e Entry) bool { return yield(e, nil) })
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
func readEntries(r io.Reader, yield func(Entry) bool) error {
	rows, err := table.Open(r, format)
	if err != nil {
		return err
	}
	src := newSource(rows)
	firstLines := make(map[uint64]int) // by txnidx
	var e Entry
	padded := padding{keys: NewKeyer()}
	for {
		row, err := src.next()
		if err == io.EOF { // exactly: a failed read may wrap it
			if len(e.Postings) > 0 {
				yield(padded.finish(e))
			}
			return nil
		}
		if err != nil {
			return err
		}
		number, err := txnidx(row)
		if err != nil {
			return err
		}
		if first, seen := firstLines[number]; !seen || first != e.Line {
			if len(e.Postings) > 0 && !yield(padded.finish(e)) {
				return nil
			}
			if seen {
				return row.Invalid("txnidx", fmt.Sprintf("the entry that began at line %d comes back after another entry", first),
					"keep the rows of an entry together and give each entry a txnidx of its own")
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

// padding collects the untrimmed texts of an entry, for its PaddedKey.
type padding struct {
	keys        *Keyer
	description string
	commodities []string
}

func (p *padding) add(row table.Row) {
	if len(p.commodities) == 0 {
		p.description = strings.ReplaceAll(row.Raw("description"), "\t", " ")
	}
	p.commodities = append(p.commodities, strings.Clone(row.Raw("commodity")))
}

func (p *padding) finish(e Entry) Entry {
	written, differs := e, p.description != e.Description
	written.Description, written.Postings = p.description, slices.Clone(e.Postings)
	for i, commodity := range p.commodities {
		written.Postings[i].Commodity, differs = commodity, differs || commodity != e.Postings[i].Commodity
	}
	if p.commodities = nil; differs {
		e.PaddedKey = p.keys.Key(written)
	}
	return e
}
