package main

import (
	"context"
	"fmt"
	"io"
	"strings"
	"text/tabwriter"

	"github.com/spf13/cobra"

	"github.com/daybook-go/daybook/examples/ledger/journal"
	"github.com/daybook-go/daybook/examples/ledger/reports"
)

func (p *program) balancesCommand() *cobra.Command {
	var before, output string
	command := &cobra.Command{
		Use:   "balances",
		Short: "Print the balance of every account and commodity",
		Long: `Print the non-zero balances, by account and commodity.

With --before, only postings dated before that day count.`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			date, err := parseDateFlag("before", before)
			if err != nil {
				return err
			}
			write, ok := outputFormats[output]
			if !ok {
				return fmt.Errorf("--output %q is unknown: use table or csv", output)
			}
			return p.withLedger(cmd.Context(), mode{reports: fromStream}, func(ctx context.Context, l *ledger) error {
				lines, err := l.balances(ctx, date)
				if err != nil {
					return err
				}
				return write(p.stdout, lines)
			})
		},
	}
	command.Flags().StringVar(&before, "before", "", "count only postings dated before this `DATE`, YYYY-MM-DD")
	command.Flags().StringVarP(&output, "output", "o", "table", "`FORMAT`: table or csv")
	return command
}

// balances waits for the read models to reach the head of the log and returns the balances. If before is not zero, only
// postings dated before that day count.
func (l *ledger) balances(ctx context.Context, before journal.Date) ([]reports.Line, error) {
	if err := l.waitForHead(ctx); err != nil {
		return nil, err
	}
	if before.IsZero() {
		return reports.Now(ctx, l.pool)
	}
	return reports.Before(ctx, l.pool, before)
}

// parseDateFlag parses the value of a date flag. An empty value gives the zero date.
func parseDateFlag(name, text string) (journal.Date, error) {
	if text == "" {
		return journal.Date{}, nil
	}
	date, err := journal.ParseDate(text)
	if err != nil {
		return date, fmt.Errorf("--%s %q is not a valid date: write it YYYY-MM-DD, such as 2013-01-01", name, text)
	}
	return date, nil
}

var outputFormats = map[string]func(io.Writer, []reports.Line) error{"table": writeTable, "csv": writeCSV}

func writeTable(w io.Writer, lines []reports.Line) error {
	table := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	width := 0
	for _, line := range lines {
		width = max(width, len(line.Balance.String()))
	}
	for _, line := range lines {
		fmt.Fprintf(table, "%s\t%*s\t%s\n", line.Account, width, line.Balance, line.Commodity)
	}
	return table.Flush()
}

// escapeFormula puts an apostrophe before a name that a spreadsheet would evaluate as a formula.
func escapeFormula(name string) string {
	if strings.IndexAny(strings.TrimSpace(name), "=+-@") == 0 {
		return "'" + name
	}
	return name
}

// csvRow quotes every field, as hledger does.
func csvRow(fields ...string) string {
	for i, field := range fields {
		fields[i] = `"` + strings.ReplaceAll(field, `"`, `""`) + `"`
	}
	return strings.Join(fields, ",") + "\n"
}

func writeCSV(w io.Writer, lines []reports.Line) error {
	var text strings.Builder
	text.WriteString(csvRow("account", "commodity", "balance"))
	for _, line := range lines {
		text.WriteString(csvRow(escapeFormula(line.Account), escapeFormula(line.Commodity), line.Balance.String()))
	}
	_, err := io.WriteString(w, text.String())
	return err
}
