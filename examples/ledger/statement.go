package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/examples/ledger/reports"
)

func (p *program) statementCommand() *cobra.Command {
	var month, knownAt, output string
	command := &cobra.Command{
		Use:   "statement ACCOUNT --month MONTH",
		Short: "Print an account's statement for a month",
		Long: `Print the opening balance, each posting with its running balance, and the closing
balance, for each commodity of an account.

A posting belongs to the month of its date, however late it was recorded. With
--known-at, the statement is shown as it stood at that time.`,
		Args: oneArgument("account", "ledger statement ACCOUNT --month YYYY-MM"),
		RunE: func(cmd *cobra.Command, args []string) error {
			period, err := reports.ParsePeriod(month, knownAt)
			if invalid, ok := errors.AsType[*eventstore.InvalidError](err); ok {
				return fmt.Errorf("--%s %q %s: %s", invalid.Field, invalid.Value, invalid.Reason, invalid.Remedy)
			}
			row, ok := statementFormats[output]
			if !ok {
				return fmt.Errorf("--output %q is unknown: use table or csv", output)
			}
			return p.withLedger(cmd.Context(), mode{reports: fromStream}, func(ctx context.Context, l *ledger) error {
				return p.printStatement(ctx, l, args[0], period, row)
			})
		},
	}
	command.Flags().StringVar(&month, "month", "", "the `MONTH`, YYYY-MM")
	command.Flags().StringVar(&knownAt, "known-at", "", "leave out what was recorded after this `TIME`: 2025-02-03T09:30:00Z, or a day for its end in UTC")
	command.Flags().StringVarP(&output, "output", "o", "table", "`FORMAT`: table or csv")
	return command
}

func (p *program) printStatement(ctx context.Context, l *ledger, name string, period reports.Period, format func(statementRow) string) error {
	loaded, err := l.book.Account(ctx, name)
	switch {
	case err != nil:
		return err
	case !loaded.Exists():
		return neverOpened(name)
	}
	if err := l.waitForHead(ctx); err != nil {
		return err
	}
	if _, err := io.WriteString(p.stdout, format(statementHeader)); err != nil {
		return err
	}
	return reports.Statement(ctx, l.pool, name, period, func(line reports.StatementLine) error {
		_, err := io.WriteString(p.stdout, format(rowOf(line)))
		return err
	})
}

// statementRow is a line of a statement as text.
type statementRow struct {
	date, kind, amount, balance, commodity, recorded, entry, description string
}

var statementHeader = statementRow{"date", "kind", "amount", "balance", "commodity", "recorded", "entry", "description"}

// recordedLayout has every stored digit, so that --known-at with a printed time includes that posting.
const recordedLayout = "2006-01-02T15:04:05.000000Z07:00"

func rowOf(line reports.StatementLine) statementRow {
	row := statementRow{date: line.Date.String(), kind: string(line.Kind), balance: line.Balance.String(), commodity: line.Commodity}
	if line.Kind == reports.PostingLine {
		row.amount = line.Amount.String()
		row.recorded = line.RecordedAt.Format(recordedLayout)
		row.entry = line.Entry
		row.description = line.Description
	}
	return row
}

var statementFormats = map[string]func(statementRow) string{"table": statementRow.table, "csv": statementRow.csv}

// table uses fixed widths, because a statement is printed while it is read.
func (r statementRow) table() string {
	text := fmt.Sprintf("%-10s  %-7s  %12s  %12s  %-9s  %-27s  %-12s  %s",
		r.date, r.kind, r.amount, r.balance, r.commodity, r.recorded, shortKey(r.entry), r.description)
	return strings.TrimRight(text, " ") + "\n"
}

func (r statementRow) csv() string {
	return csvRow(r.date, r.kind, r.amount, r.balance, escapeFormula(r.commodity), r.recorded, r.entry, escapeFormula(r.description))
}
