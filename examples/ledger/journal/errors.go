package journal

import (
	"errors"
	"fmt"
	"strconv"

	"github.com/daybook-go/daybook/examples/shared/table"
)

var (
	// ErrSyntax is matched by every [*SyntaxError].
	ErrSyntax = errors.New("journal: not a journal in CSV")
	// ErrRule is matched by every [*RuleError].
	ErrRule = errors.New("journal: entry breaks a rule")
)

// SyntaxError reports where a file is malformed and how to fix it.
type SyntaxError struct {
	// File is the name given to Read.
	File string
	// Line is the line number, counted from 1. For a quoted field that spans several lines, it is the first of them.
	Line int
	// Column is the column's name in the header, or empty if the error concerns the whole row.
	Column string
	// Value is the offending field, shortened and escaped so that it is safe
	// to print, or empty.
	Value string
	// Reason describes the error, and Remedy how to fix it.
	Reason, Remedy string
}

func (e *SyntaxError) Error() string {
	cause := table.Error{Line: e.Line, Column: e.Column, Value: e.Value, Reason: e.Reason, Remedy: e.Remedy}
	return "journal: read " + e.File + ": " + cause.Error()
}

// Is reports whether target is [ErrSyntax].
func (e *SyntaxError) Is(target error) bool { return target == ErrSyntax }

// RuleError reports which rule an entry breaks, and on which line.
type RuleError struct {
	// Rule is one of the Rule constants.
	Rule string
	// Line is the line of the invalid posting, or else the entry's first line. It is 0 if the entry was not read from a
	// file.
	Line int
	// Field names the invalid field, such as "postings", "description", "account" or "commodity".
	Field string
	// Value is the offending text, shortened and escaped so that it is safe to print, or empty.
	Value string
	// Detail describes the violation, with its values, and Remedy how to fix it.
	Detail, Remedy string
}

func (e *RuleError) Error() string {
	where := "entry"
	if e.Line > 0 {
		where = "entry at line " + strconv.Itoa(e.Line)
	}
	return fmt.Sprintf("journal: check %s: rule %s: %s: %s", where, e.Rule, e.Detail, e.Remedy)
}

// Is reports whether target is [ErrRule].
func (e *RuleError) Is(target error) bool { return target == ErrRule }

// Shorten makes untrusted text safe to print. It truncates s to 40 bytes and escapes control characters.
func Shorten(s string) string { return table.Show(s) }
