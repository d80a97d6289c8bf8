// Package safetext makes users' text safe for storage, terminals and shells. PostgreSQL rejects NUL bytes and invalid UTF-8.
package safetext

import (
	"fmt"
	"strings"
	"unicode"
	"unicode/utf8"
)

// Valid reports whether text can be stored unchanged.
func Valid(text string) bool { return utf8.ValidString(text) && !strings.Contains(text, "\x00") }

// Clean replaces NUL bytes and invalid UTF-8 with U+FFFD.
func Clean(text string) string {
	return strings.ReplaceAll(strings.ToValidUTF8(text, "\uFFFD"), "\x00", "\uFFFD")
}

// Truncate cleans text and shortens it to at most limit bytes, including a final "…". limit must be at least 3.
func Truncate(text string, limit int) string {
	long := len(text) > 4*limit
	if long { // bounds the work for a huge text
		text = text[:4*limit]
	}
	text = Clean(text)
	if !long && len(text) <= limit {
		return text
	}
	return strings.ToValidUTF8(text[:min(limit-len("…"), len(text))], "") + "…"
}

// MaxTypeName is the longest name of an event or command type, in bytes.
const MaxTypeName = 128

// TypeNameFault returns the fault in the name of an event or command type, or "".
func TypeNameFault(name string) string {
	switch {
	case name == "":
		return "is empty"
	case len(name) > MaxTypeName:
		return fmt.Sprintf("has %d bytes, more than %d", len(name), MaxTypeName)
	}
	for i, c := range []byte(name) {
		letter := c >= 'a' && c <= 'z' || c >= '0' && c <= '9'
		if !letter && (c != '.' && c != '-' && c != '_' || i == 0 || i == len(name)-1) {
			return "may have lower-case letters, digits, and '.', '-' and '_' inside"
		}
	}
	return ""
}

// Printable returns text as one line that cannot control a terminal. A line break, a tab or any other white space becomes
// a space. Other control characters, bidi controls and invalid UTF-8 become U+FFFD.
func Printable(text string) string {
	return strings.Map(func(r rune) rune {
		switch {
		case unicode.IsSpace(r):
			return ' '
		case !unicode.IsPrint(r):
			return unicode.ReplacementChar
		}
		return r
	}, strings.ReplaceAll(text, "\r\n", "\n"))
}

// Shorten keeps the first limit characters of text, and appends "…" if there were more.
func Shorten(text string, limit int) string {
	if runes := []rune(text); len(runes) > limit {
		return string(runes[:limit]) + "…"
	}
	return text
}
