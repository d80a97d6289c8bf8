package main

import (
	"encoding/json"
	"fmt"
	"io"
	"strings"
	"unicode"
	"unicode/utf16"
)

// All output goes through the functions of this file, so that stored text cannot control the terminal or forge a row.

// whole is a length limit for text that should not be shortened.
const whole = 10_000

// clean replaces unprintable characters and shortens text to most characters.
func clean(text string, most int) string {
	if runes := []rune(text); len(runes) > most {
		text = string(runes[:most]) + "…"
	}
	return sanitize(text)
}

// sanitize replaces control characters (including tabs, newlines and bidi controls) and invalid UTF-8 with U+FFFD.
func sanitize(text string) string {
	return strings.Map(func(r rune) rune {
		if !unicode.IsPrint(r) {
			return unicode.ReplacementChar
		}
		return r
	}, text)
}

// sanitized formats a value as usual and sanitizes the result.
type sanitized struct{ value any }

// Format implements [fmt.Formatter].
func (s sanitized) Format(f fmt.State, verb rune) {
	fmt.Fprint(f, sanitize(fmt.Sprintf(fmt.FormatString(f, verb), s.value)))
}

// printf sanitizes every argument. Only the format can add tabs and newlines.
func printf(w io.Writer, format string, args ...any) (int, error) {
	safe := make([]any, len(args))
	for i, arg := range args {
		safe[i] = sanitized{arg}
	}
	return fmt.Fprintf(w, format, safe...)
}

// printLine prints one sanitized line.
func printLine(w io.Writer, args ...any) (int, error) {
	return fmt.Fprintln(w, sanitize(fmt.Sprint(args...)))
}

// printHeader prints the column names of a table.
func printHeader(w io.Writer, columns ...string) {
	fmt.Fprintln(w, strings.Join(columns, "\t"))
}

// printVerbatim is for generated SQL and for text that the caller has checked.
func printVerbatim(w io.Writer, text string) (int, error) { return io.WriteString(w, text) }

// printError indents continuation lines, so that quoted text cannot pass for a message of its own.
func printError(w io.Writer, err error) {
	prefix := "daybook: "
	for line := range strings.SplitSeq(err.Error(), "\n") {
		printLine(w, prefix+strings.TrimLeft(line, "\t"))
		prefix = "  "
	}
}

// printJSON also escapes the unprintable characters that JSON permits in strings, such as DEL, C1 and bidi controls.
// The decoded values are unchanged.
func printJSON(w io.Writer, v any) error {
	data, err := json.MarshalIndent(v, "", "  ")
	if err != nil {
		return err
	}
	var b strings.Builder
	for _, r := range string(data) {
		if r == '\n' || unicode.IsPrint(r) {
			b.WriteRune(r)
			continue
		}
		for _, unit := range utf16.AppendRune(nil, r) {
			fmt.Fprintf(&b, `\u%04x`, unit)
		}
	}
	_, err = fmt.Fprintln(w, b.String())
	return err
}
