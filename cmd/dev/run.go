package main

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"github.com/spf13/cobra"

	"github.com/daybook-go/daybook/internal/testkit/pgserver"
)

const journal = "examples/ledger/testdata/journal.csv"

func (d *dev) runCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "run [FILE]",
		Short: "Import the example ledger and print its balances",
		Long: `Import the example ledger, or the journal in FILE, and print its balances.

Each entry is stored, published by a relay on a Watermill channel, and applied
to the read models from there. The time that this takes is printed too.

DAYBOOK_DATABASE_URL selects the database. Without it, the command starts a local
development server, which keeps running for later commands. "dev stop" stops the
server and keeps its data.`,
		Args: cobra.MaximumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			file := journal
			if len(args) > 0 {
				file = absolutePaths(args)[0]
			}
			return d.runExample(cmd.Context(), []string{"go", "run", "./examples/ledger", "import", file}) // the import prints the balances
		},
	}
}

func (d *dev) demoCommand() *cobra.Command {
	return &cobra.Command{
		Use:                "demo [-port N] [-orders N]",
		Short:              "Serve the console on a live checkout with one stuck order",
		DisableFlagParsing: true, // the example parses its own flags
		RunE: func(cmd *cobra.Command, args []string) error {
			return d.runExample(cmd.Context(), append([]string{"go", "run", "./examples/demo"}, args...))
		},
	}
}

func (d *dev) checkoutCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "checkout [-orders N] [-seed N] [-chaos] [-v] [FILE]",
		Short: "Process orders with sagas and check the totals",
		Long: `Place generated orders, or those in FILE, and process each with a saga. Then print
the outcomes and check that all stock and money is accounted for. With -chaos,
workers are killed at random during the run.

The arguments are those of examples/checkout. The database is that of "dev run".`,
		DisableFlagParsing: true, // the example parses its own flags
		RunE: func(cmd *cobra.Command, args []string) error {
			return d.runExample(cmd.Context(), append([]string{"go", "run", "./examples/checkout"}, absolutePaths(args)...))
		},
	}
}

func (d *dev) ordersCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "orders",
		Short: "Import a small order log, rebuild its read models and print the report",
		Args:  cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			// A separate schema keeps the sample out of the reports on the user's own files.
			orders := func(args ...string) []string {
				return append([]string{"go", "run", "./examples/orders", "--schema", "orders_sample"}, args...)
			}
			return d.runExample(cmd.Context(), orders("import", "examples/orders/testdata/orders.csv"), orders("rebuild"), orders("report"))
		},
	}
}

// absolutePaths makes the arguments that name existing files absolute, because the example runs in the repository's
// root.
func absolutePaths(args []string) []string {
	args = slices.Clone(args)
	for i, a := range args {
		if _, err := os.Stat(a); err != nil {
			continue
		}
		if path, err := filepath.Abs(a); err == nil {
			args[i] = path
		}
	}
	return args
}

// runExample finds or starts the development server, prints which server it uses, and runs the commands against it.
func (d *dev) runExample(ctx context.Context, commands ...[]string) error {
	sources := append(pgserver.RunSources(),
		pgserver.SystemPackages(d.out, pgserver.Persistent(pgserver.PersistentOptions{})))
	found, err := pgserver.Find(ctx, sources...)
	if err != nil {
		return err
	}
	defer found.Close()
	fmt.Fprintln(d.out, found)
	env := []string{pgserver.RunVariable + "=" + found.URL(), pgserver.AnnouncedVariable + "=1"}
	for _, argv := range commands {
		if err := d.execute(ctx, ".", env, argv...); err != nil {
			return err
		}
	}
	return nil
}

func (d *dev) stopCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "stop",
		Short: "Stop the development server and keep its data",
		Args:  cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			ran, err := pgserver.StopForRun(cmd.Context())
			switch {
			case err != nil:
				return err
			case ran:
				fmt.Fprintln(d.out, "stopped the development server; its data is kept")
			default:
				fmt.Fprintln(d.out, "the development server is not running")
			}
			return nil
		},
	}
}

func (d *dev) urlCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "url",
		Short: "Print the development database's URL with its password, as in: psql $(go run ./cmd/dev url)",
		Args:  cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			url, release, err := pgserver.ForRun(cmd.Context(), d.errOut)
			if err != nil {
				return err
			}
			defer release()
			fmt.Fprintln(d.out, url)
			return nil
		},
	}
}

func (d *dev) figuresCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "figures [GROUP,...]",
		Short: "Run the benchmarks, or the listed groups or entries, and compare the results with their bounds",
		Args:  cobra.MaximumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			return d.execute(cmd.Context(), "bench", nil, append([]string{"go", "run", "."}, args...)...)
		},
	}
}
