package safetext

import (
	"strings"
	"unicode"
)

// Printable replaces control characters (including tabs, newlines and bidi controls) and invalid UTF-8 with U+FFFD.
func Printable(text string) string {
	return strings.Map(func(r rune) rune {
		if !unicode.IsPrint(r) {
			return unicode.ReplacementChar
		}
		return r
	}, text)
}

// Shorten keeps the first limit characters of text, and appends "…" if there were more.
func Shorten(text string, limit int) string {
	if runes := []rune(text); len(runes) > limit {
		return string(runes[:limit]) + "…"
	}
	return text
}
