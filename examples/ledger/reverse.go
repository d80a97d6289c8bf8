package main

import (
	"context"
	"fmt"
	"regexp"

	"github.com/spf13/cobra"

	"github.com/daybook-go/daybook/examples/ledger/journal"
	"github.com/daybook-go/daybook/examples/ledger/reports"
)

func (p *program) reverseCommand() *cobra.Command {
	var dateText string
	command := &cobra.Command{
		Use:   "reverse ENTRY",
		Short: "Reverse an entry by posting its opposite",
		Long: `Reverse an entry by posting a new entry with opposite amounts.

ENTRY is the entry's key or a prefix of it, as shown by "ledger history". An entry
can be reversed once. A reversal is an ordinary entry and can itself be reversed.`,
		Args: oneArgument("entry", "ledger reverse ENTRY"),
		RunE: func(cmd *cobra.Command, args []string) error {
			if !keyPrefixPattern.MatchString(args[0]) {
				return fmt.Errorf("%q is not a key prefix: give the key's first 4 to 64 digits (0-9, a-f)", args[0])
			}
			date, err := parseDateFlag("date", dateText)
			if err != nil {
				return err
			}
			if date.IsZero() {
				year, month, day := p.now().Date()
				date = journal.Date{Year: year, Month: month, Day: day}
			}
			return p.withLedger(cmd.Context(), mode{reports: fromStream}, func(ctx context.Context, l *ledger) error {
				return p.reverse(ctx, l, args[0], date)
			})
		},
	}
	command.Flags().StringVar(&dateText, "date", "", "the `DATE` of the new entry, YYYY-MM-DD (default: today)")
	return command
}

var keyPrefixPattern = regexp.MustCompile(`^[0-9a-f]{4,64}$`)

func (p *program) reverse(ctx context.Context, l *ledger, prefix string, date journal.Date) error {
	if err := l.waitForHead(ctx); err != nil {
		return err
	}
	key, err := reports.FindEntry(ctx, l.pool, prefix)
	if err != nil {
		return err
	}
	reversal, err := l.book.Reverse(ctx, key, date)
	if err != nil {
		return err
	}
	// Wait so that the next command sees the reversal, whichever process runs the projections.
	if err := l.waitForReports(ctx, reversal.Token); err != nil {
		return err
	}
	summary, err := reports.Entries.Get(ctx, l.pool, reversal.Key)
	if err != nil {
		return err
	}
	fmt.Fprintf(p.stdout, "%s  %s  %s, %d postings\nreverses %s\n", reversal.Key, summary.Date, summary.Description, summary.Postings, key)
	return nil
}
