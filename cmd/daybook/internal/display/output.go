package display

import (
	"encoding/json"
	"fmt"
	"io"
	"strings"
	"text/tabwriter"
	"unicode"
	"unicode/utf16"

	"github.com/daybook-go/daybook/internal/safetext"
)

// All output goes through the functions of this file, so that stored text cannot control the terminal or forge a row.

// MaxTextLength is the length limit for text that should normally be printed in full.
const MaxTextLength = 10_000

// Sanitize replaces unprintable characters and shortens text to limit characters.
func Sanitize(text string, limit int) string {
	return safetext.Printable(safetext.Shorten(text, limit))
}

// Printf sanitizes every argument. Only the format can add tabs and newlines.
func Printf(w io.Writer, format string, args ...any) (int, error) {
	safe := make([]any, len(args))
	for i, arg := range args {
		safe[i] = sanitized{arg}
	}
	return fmt.Fprintf(w, format, safe...)
}

// PrintLine prints one sanitized line.
func PrintLine(w io.Writer, args ...any) (int, error) {
	return fmt.Fprintln(w, safetext.Printable(fmt.Sprint(args...)))
}

// NewTable starts a table with a header. The caller flushes it.
func NewTable(out io.Writer, columns ...string) *tabwriter.Writer {
	w := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	fmt.Fprintln(w, strings.Join(columns, "\t"))
	return w
}

// NewFieldList starts a list of labelled values, and returns the function that adds a line. The caller flushes the list.
func NewFieldList(out io.Writer) (*tabwriter.Writer, func(label, format string, args ...any)) {
	w := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	return w, func(label, format string, args ...any) {
		Printf(w, "%s\t%s\n", label, Sanitize(fmt.Sprintf(format, args...), MaxTextLength))
	}
}

// PrintVerbatim prints text without sanitizing it. Use it only for generated SQL and for text that is known to be
// printable.
func PrintVerbatim(w io.Writer, text string) (int, error) { return io.WriteString(w, text) }

// PrintError prints err and indents its continuation lines, so that quoted text cannot look like a separate message.
func PrintError(w io.Writer, err error) {
	prefix := "daybook: "
	for line := range strings.SplitSeq(err.Error(), "\n") {
		PrintLine(w, prefix+strings.TrimLeft(line, "\t"))
		prefix = "  "
	}
}

// PrintJSON prints v as indented JSON. It also escapes the unprintable characters that JSON permits in strings, such as
// DEL, C1 and bidi controls. The decoded values are unchanged.
func PrintJSON(w io.Writer, v any) error {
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

// sanitized formats a value as usual and sanitizes the result.
type sanitized struct{ value any }

// Format implements [fmt.Formatter].
func (s sanitized) Format(f fmt.State, verb rune) {
	fmt.Fprint(f, safetext.Printable(fmt.Sprintf(fmt.FormatString(f, verb), s.value)))
}
