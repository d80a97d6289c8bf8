package main

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"text/tabwriter"

	"github.com/spf13/cobra"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/examples/ledger/account"
	"github.com/daybook-go/daybook/examples/ledger/journal"
)

func (p *program) openCommand() *cobra.Command {
	var terms account.Open
	command := &cobra.Command{
		Use:   "open ACCOUNT",
		Short: "Open an account",
		Long: `Open an account, so that entries may be posted to it.

An import opens accounts automatically unless --strict is given. Use this command
before a strict import, or to set terms such as --never-below-zero.`,
		Args: oneArgument("account", "ledger open ACCOUNT"),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := journal.CheckAccount(args[0]); err != nil {
				return err
			}
			return p.withLedger(cmd.Context(), mode{}, func(ctx context.Context, l *ledger) error {
				result, err := l.book.Open(ctx, args[0], terms)
				switch {
				case err != nil:
					return err
				case result.Written > 0:
					fmt.Fprintf(p.stdout, "opened %s\n", args[0])
				default:
					fmt.Fprintf(p.stdout, "%s is already open\n", args[0])
				}
				return nil
			})
		},
	}
	command.Flags().BoolVar(&terms.NeverBelowZero, "never-below-zero", false, "refuse every posting that would make a balance negative")
	return command
}

func (p *program) historyCommand() *cobra.Command {
	var at int64
	command := &cobra.Command{
		Use:   "history ACCOUNT",
		Short: "Print an account's events and its resulting state",
		Args:  oneArgument("account", "ledger history ACCOUNT"),
		RunE: func(cmd *cobra.Command, args []string) error {
			if at < 0 || cmd.Flags().Changed("at") && at == 0 {
				return fmt.Errorf("--at %d is not a version: the first event is version 1", at)
			}
			return p.withLedger(cmd.Context(), mode{}, func(ctx context.Context, l *ledger) error {
				return p.printHistory(ctx, l, args[0], eventstore.Version(at))
			})
		},
	}
	command.Flags().Int64Var(&at, "at", 0, "stop at this `VERSION` (default: the latest)")
	return command
}

func (p *program) printHistory(ctx context.Context, l *ledger, name string, at eventstore.Version) error {
	var opts []aggregate.LoadOption
	if at > 0 {
		opts = append(opts, aggregate.AtVersion(at))
	}
	loaded, err := l.book.Account(ctx, name, opts...)
	switch {
	case err != nil:
		return err
	case !loaded.Exists():
		return neverOpened(name)
	}
	table := tabwriter.NewWriter(p.stdout, 0, 0, 2, ' ', 0)
	for event, err := range l.book.History(ctx, name, loaded.Version) {
		if err != nil {
			return err
		}
		fmt.Fprintf(table, "%d\t%s\n", event.Version, describeEvent(event.Payload))
	}
	if err := table.Flush(); err != nil {
		return err
	}
	fmt.Fprintf(p.stdout, "\nat version %d: open%s\n", loaded.Version, termsSuffix(loaded.State.NeverBelowZero))
	for _, commodity := range slices.Sorted(maps.Keys(loaded.State.Holdings)) {
		fmt.Fprintf(p.stdout, "  %s %s\n", loaded.State.Holdings[commodity].Balance, commodity)
	}
	return nil
}

func neverOpened(name string) error {
	return fmt.Errorf("account %q was never opened: run ledger balances to list the account names", name)
}

func describeEvent(event account.Event) string {
	switch e := event.(type) {
	case account.Opened:
		return "opened" + termsSuffix(e.NeverBelowZero)
	case account.TermsChanged:
		return "changed" + termsSuffix(e.NeverBelowZero)
	case account.YearClosed:
		return fmt.Sprint("closed ", e.Year)
	case account.CarriedForward:
		return "carried forward"
	case account.Posted:
		return fmt.Sprintf("posted\t%s\t%s\t%s %s\t%s", e.Date, shortKey(e.Entry), e.Amount, e.Commodity, e.Description)
	}
	return fmt.Sprintf("%T", event)
}

func termsSuffix(neverBelowZero bool) string {
	if neverBelowZero {
		return ", never below zero"
	}
	return ""
}

// shortKey returns a prefix of an entry key that is long enough for "ledger reverse".
func shortKey(key string) string { return key[:min(len(key), 12)] }
