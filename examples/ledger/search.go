package main

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/daybook-go/daybook/examples/ledger/reports"
	"github.com/daybook-go/daybook/projection"
)

func (p *program) searchCommand() *cobra.Command {
	var after string
	var limit int
	command := &cobra.Command{
		Use:   "search TEXT",
		Short: "Find entries by the words of their description",
		Long: `Print the entries that match TEXT, the latest date first, and their number.

Each word of TEXT must start a word of the description. Case and accents are
ignored, so "cafe mod" finds "Café Modagor".`,
		RunE: func(cmd *cobra.Command, args []string) error {
			text := strings.Join(args, " ")
			if strings.TrimSpace(text) == "" {
				return errors.New("name the words to find: ledger search TEXT")
			}
			if limit < 1 || limit > reports.MaxMatches {
				return fmt.Errorf("--limit %d is out of range: use 1 to %d", limit, reports.MaxMatches)
			}
			return p.withLedger(cmd.Context(), mode{reports: fromStream}, func(ctx context.Context, l *ledger) error {
				head, err := l.store.HeadToken(ctx)
				if err != nil {
					return err
				}
				// With its own token, the search also waits until the searchable version of the view is built.
				matches, err := reports.Search(ctx, l.pool, text, after, limit, projection.AtLeast(head))
				if err != nil {
					return err
				}
				return p.printMatches(matches)
			})
		},
	}
	command.Flags().IntVar(&limit, "limit", reports.DefaultMatches, "print at most this `NUMBER` of entries")
	command.Flags().StringVar(&after, "after", "", "continue at the `CURSOR` that the previous page printed")
	return command
}

func (p *program) printMatches(matches reports.Matches) error {
	var text strings.Builder
	for _, row := range matches.Rows {
		fmt.Fprintf(&text, "%s  %s  %s\n", row.State.Date, shortKey(row.Key), row.State.Description)
	}
	fmt.Fprintf(&text, "%d of %d entries", len(matches.Rows), matches.Total)
	if matches.Next != "" {
		fmt.Fprintf(&text, "; for more, add --after=%s", matches.Next)
	}
	_, err := fmt.Fprintln(p.stdout, text.String())
	return err
}
