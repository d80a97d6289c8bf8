package table

import (
	"fmt"
	"strconv"
	"unicode/utf8"
)

// Error describes malformed input. Its fields are safe to print.
type Error struct {
	// Line counts the lines of the file from 1.
	Line int
	// Column and Value are empty unless one field is at fault.
	Column, Value  string
	Reason, Remedy string
}

func (e *Error) Error() string {
	text := "line " + strconv.Itoa(e.Line)
	if e.Column != "" {
		text += fmt.Sprintf(", column %q", e.Column)
	}
	if e.Value != "" {
		text += `, value "` + e.Value + `"`
	}
	return text + ": " + e.Reason + ": " + e.Remedy
}

const shownBytes = 40

// Show shortens a value to 40 bytes and escapes it for a terminal.
func Show(s string) string {
	more := ""
	if len(s) > shownBytes {
		cut := shownBytes
		for cut > shownBytes-utf8.UTFMax && !utf8.RuneStart(s[cut]) {
			cut--
		}
		s, more = s[:cut], "…"
	}
	quoted := strconv.Quote(s)
	return quoted[1:len(quoted)-1] + more
}
