package journal

import (
	"hash/maphash"

	"github.com/daybook-go/daybook/examples/shared/table"
)

// Limits of the rows that are buffered to resolve an ambiguous date or amount.
const (
	lookAheadRows  = 10_000
	lookAheadBytes = 4 << 20
)

// rowSource yields rows and learns the file's date order and decimal marks from its unambiguous values.
type rowSource struct {
	rows     *table.Reader
	buffered []table.Row
	size     int   // size of the buffered rows, in bytes
	err      error // returned after the buffered rows

	dayFirst, monthFirst bool // the date orders seen so far
	fileMarks            markSet
	commodityMarks       map[uint64]markSet // keyed by hash, so that long names are not retained
	seed                 maphash.Seed
}

// markSet is a set of decimal marks.
type markSet uint8

var markBit = map[byte]markSet{'.': 1, ',': 2}

func newRowSource(rows *table.Reader) *rowSource {
	return &rowSource{rows: rows, commodityMarks: make(map[uint64]markSet), seed: maphash.MakeSeed()}
}

func (s *rowSource) next() (table.Row, error) {
	if len(s.buffered) == 0 && s.err == nil {
		s.fetch()
	}
	if len(s.buffered) == 0 {
		return table.Row{}, s.err
	}
	row := s.buffered[0]
	s.buffered[0] = table.Row{}
	s.buffered, s.size = s.buffered[1:], s.size-row.Size
	return row, nil
}

func (s *rowSource) lookAhead() {
	for s.err == nil && len(s.buffered) < lookAheadRows && s.size < lookAheadBytes {
		s.fetch()
	}
}

func (s *rowSource) fetch() {
	var row table.Row
	if row, s.err = s.rows.Read(); s.err != nil {
		return
	}
	s.buffered, s.size = append(s.buffered, row), s.size+row.Size
	if dayFirst, monthFirst := dateReadings(row.Get("date")); dayFirst.IsZero() != monthFirst.IsZero() {
		s.dayFirst, s.monthFirst = s.dayFirst || monthFirst.IsZero(), s.monthFirst || dayFirst.IsZero()
	}
	if n, ok := table.ParseNumber(row.Get("amount")); ok && !n.Ambiguous {
		s.fileMarks |= markBit[n.Mark]
		s.commodityMarks[s.commodityHash(row)] |= markBit[n.Mark]
	}
}

func (s *rowSource) commodityHash(row table.Row) uint64 {
	return maphash.String(s.seed, textOf(row, "commodity"))
}

// isDecimalMark reports whether the mark in an amount such as 1,250 is known to be a decimal mark.
func (s *rowSource) isDecimalMark(mark byte, row table.Row) bool {
	s.lookAhead()
	commas := s.rows.Separator() == ','
	switch own := s.commodityMarks[s.commodityHash(row)]; {
	case own != 0: // hledger chooses the mark per commodity
		return own == markBit[mark]
	case commas && row.Quoted && row.Has("posting-comment"):
		// hledger quotes the txnidx, which spreadsheets do not, and it never groups digits.
		return true
	case s.fileMarks != 0:
		return s.fileMarks == markBit[mark]
	}
	return commas && mark == '.'
}
