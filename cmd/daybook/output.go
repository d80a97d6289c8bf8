package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/daybook-go/daybook/internal/base/safetext"
	"github.com/daybook-go/daybook/internal/ops/browse"
)

// All output goes through the functions of this file, so that stored text cannot control the terminal or forge a row.

// maxTextLength is the length limit for text that should normally be printed in full.
const maxTextLength = 10_000

// sanitize replaces unprintable characters and shortens text to limit characters.
func sanitize(text string, limit int) string {
	return safetext.Printable(safetext.Shorten(text, limit))
}

// printf sanitizes every argument. Only the format can add tabs and newlines.
func printf(w io.Writer, format string, args ...any) error {
	safe := make([]any, len(args))
	for i, arg := range args {
		safe[i] = sanitized{arg}
	}
	_, err := fmt.Fprintf(w, format, safe...)
	return err
}

// printLine prints one sanitized line.
func printLine(w io.Writer, args ...any) error {
	return printVerbatim(w, safetext.Printable(fmt.Sprint(args...))+"\n")
}

// newTable starts a table with a header. The caller flushes it.
func newTable(out io.Writer, columns ...string) *tabwriter.Writer {
	w := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	fmt.Fprintln(w, strings.Join(columns, "\t"))
	return w
}

// printTable prints a table, or the text none if it has no rows.
func printTable[T any](out io.Writer, rows []T, none string, columns []string, printRow func(io.Writer, T)) error {
	if len(rows) == 0 {
		return printLine(out, none)
	}
	w := newTable(out, columns...)
	for _, row := range rows {
		printRow(w, row)
	}
	return w.Flush()
}

// printSection prints a table after an empty line, unless it has no rows.
func printSection[T any](out io.Writer, rows []T, columns []string, printRow func(io.Writer, T)) error {
	if len(rows) == 0 {
		return nil
	}
	printLine(out)
	return printTable(out, rows, "", columns, printRow)
}

// newFieldList starts a list of labelled values, and returns the function that adds a line. The caller flushes the list.
func newFieldList(out io.Writer) (*tabwriter.Writer, func(label, format string, args ...any)) {
	w := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	return w, func(label, format string, args ...any) {
		printf(w, "%s\t%s\n", label, sanitize(fmt.Sprintf(format, args...), maxTextLength))
	}
}

// printVerbatim prints text without sanitizing it. Use it only for generated SQL and for text that is known to be
// printable.
func printVerbatim(w io.Writer, text string) error {
	_, err := io.WriteString(w, text)
	return err
}

// printError prints err and indents its continuation lines, so that quoted text cannot look like a separate message.
func printError(w io.Writer, err error) {
	prefix := "daybook: "
	for line := range strings.SplitSeq(err.Error(), "\n") {
		printLine(w, prefix+strings.TrimLeft(line, "\t"))
		prefix = "  "
	}
}

// printJSON prints v as indented JSON. It also escapes the unprintable characters that JSON permits in strings, such as
// DEL, C1 and bidi controls. The decoded values are unchanged.
func printJSON(w io.Writer, v any) error {
	data, err := json.MarshalIndent(v, "", "  ")
	if err != nil {
		return err
	}
	return printVerbatim(w, browse.PrintableJSON(data)+"\n")
}

// sanitized formats a value as usual and sanitizes the result.
type sanitized struct{ value any }

// Format implements [fmt.Formatter].
func (s sanitized) Format(f fmt.State, verb rune) {
	fmt.Fprint(f, safetext.Printable(fmt.Sprintf(fmt.FormatString(f, verb), s.value)))
}

// printResult prints the result of a successful call as JSON or as text, and returns the error of a failed one.
func printResult[T any](s *settings, result T, err error, text func(io.Writer, T, time.Time) error) error {
	switch {
	case err != nil:
		return err
	case s.json:
		return printJSON(s.out, result)
	}
	return text(s.out, result, time.Now())
}

// addOutputFlag adds -o and its alias --json to a command. Both set s.json, which printResult reads.
func (s *settings) addOutputFlag(cmd *cobra.Command) { s.addOutputFlagTo(cmd.Flags()) }

func (s *settings) addOutputFlagTo(flags *pflag.FlagSet) {
	flags.VarP((*outputFormat)(&s.json), "output", "o", "output format: text or json")
	flags.BoolVar(&s.json, "json", false, "same as -o json")
	flags.Lookup("json").Annotations = map[string][]string{excludesKey: {"give one of them", "output"}}
}

// outputFormat is the value of -o. It is true for JSON.
type outputFormat bool

func (*outputFormat) Type() string { return "FORMAT" }

func (f *outputFormat) String() string {
	if *f {
		return "json"
	}
	return "text"
}

func (f *outputFormat) Set(value string) error {
	if value = strings.ToLower(value); value != "json" && value != "text" {
		return errors.New("use text or json")
	}
	*f = value == "json"
	return nil
}
