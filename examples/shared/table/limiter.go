package table

import (
	"errors"
	"io"
)

const (
	// MaxField is the maximum length of a field in bytes, including quotes.
	MaxField = 64 << 10
	// MaxRow is the maximum length of a row in bytes. A row may span several lines.
	MaxRow = 256 << 10
)

var errLimit = errors.New("table: limit reached")

// sizeLimiter is a reader that fails when a field or a row exceeds its limit. Without it, the CSV parser would read a
// row of any length into memory. Counting quotes is enough to find the end of a field: in well-formed CSV an odd count
// means "inside a quoted field", and the parser rejects malformed CSV.
type sizeLimiter struct {
	src       io.Reader
	separator byte

	line      int    // current line, from 1
	field     int    // index of the current field in its row
	fieldLine int    // line on which the current field began
	fieldSize int    // bytes of the current field so far
	rowSize   int    // bytes of the current row so far
	head      []byte // the first bytes of the current field
	quoted    bool   // inside quotes
	last      byte   // the byte read last

	exceeded string // "field" or "row" once a limit is exceeded
	eof      bool
	srcErr   error // the error from src, other than io.EOF
}

func newSizeLimiter(src io.Reader, separator byte) *sizeLimiter {
	return &sizeLimiter{src: src, separator: separator, line: 1, fieldLine: 1, head: make([]byte, 0, shownBytes+1)}
}

func (g *sizeLimiter) Read(p []byte) (int, error) {
	switch {
	case g.exceeded != "":
		return 0, errLimit
	case g.eof:
		return 0, io.EOF
	case g.srcErr != nil:
		return 0, g.srcErr
	}
	n, err := g.src.Read(p)
	for i, c := range p[:n] {
		if g.scanByte(c); g.exceeded != "" {
			return i, errLimit
		}
	}
	if err == io.EOF {
		g.eof = true
	} else if err != nil {
		g.srcErr = err
	}
	return n, err
}

func (g *sizeLimiter) scanByte(c byte) {
	g.last = c
	if c == '"' {
		g.quoted = !g.quoted
	}
	if c == '\n' {
		g.line++
	}
	if !g.quoted && (c == g.separator || c == '\n') {
		g.field++
		g.rowSize++
		if c == '\n' {
			g.field, g.rowSize = 0, 0
		}
		g.fieldLine, g.fieldSize, g.head = g.line, 0, g.head[:0]
	} else {
		if len(g.head) < cap(g.head) && (c != '"' || g.fieldSize > 0) {
			g.head = append(g.head, c)
		}
		g.fieldSize++
		g.rowSize++
	}
	switch {
	case g.fieldSize > MaxField:
		g.exceeded = "field"
	case g.rowSize > MaxRow:
		g.exceeded = "row"
	}
}

// lastLine returns the number of the last line read. A final newline does not start a new line.
func (g *sizeLimiter) lastLine() int {
	if g.last == '\n' {
		return g.line - 1
	}
	return g.line
}
