package main

import (
	"context"
	"fmt"
	"strconv"

	"github.com/spf13/cobra"

	"github.com/daybook-go/daybook/eventstore"
)

func (p *program) closeCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "close YEAR",
		Short: "Close the books up to the end of a year",
		Long: `Close the books up to the end of a year, and carry every account forward.

Postings dated in that year or earlier are then refused. A year cannot be reopened.
If the command is interrupted, run it again.`,
		Args: oneArgument("year", "ledger close YEAR"),
		RunE: func(cmd *cobra.Command, args []string) error {
			year, err := strconv.Atoi(args[0])
			if last := p.now().Year() - 1; err != nil || year < 1000 || year > last {
				return fmt.Errorf("%q is not a year that has ended: give four digits, at most %d", args[0], last)
			}
			return p.withLedger(cmd.Context(), mode{reports: fromStream}, func(ctx context.Context, l *ledger) error {
				return p.closeYear(ctx, l, year)
			})
		},
	}
}

func (p *program) closeYear(ctx context.Context, l *ledger, year int) error {
	if err := l.book.CloseYear(ctx, year); err != nil {
		return err
	}
	if err := l.waitForHead(ctx); err != nil { // ReadAll then sees every account that was opened before
		return err
	}
	accounts, carried := 0, 0
	for opened, err := range l.store.ReadAll(ctx, eventstore.Position{}, eventstore.Filter{Types: []string{"account.opened"}}) {
		var wasOpen bool
		if err == nil {
			wasOpen, err = l.book.CarryForward(ctx, opened.Stream.ID, year)
		}
		if err != nil {
			return fmt.Errorf("%w\n%d accounts are closed for %d; run the same command again", err, accounts, year)
		}
		if accounts++; wasOpen {
			carried++
		}
	}
	fmt.Fprintf(p.stdout, "closed %d: %d accounts carried forward, %d already closed\n", year, carried, accounts-carried)
	return nil
}
