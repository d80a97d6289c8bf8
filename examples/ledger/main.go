// Ledger is a reference application: double-entry bookkeeping on Daybook, with a command line and an HTTP API. The
// README of the examples says how to copy it into your own module.
//
// Import a journal in the format of "hledger print -O csv", then query it:
//
//	go run ./examples/ledger import examples/ledger/testdata/journal.csv
//	go run ./examples/ledger balances --before 2025-03-01
//	go run ./examples/ledger history assets:cash
//
// A relay publishes every committed event to a Watermill channel, from which projections build the read models. The
// HTTP API needs two processes, a worker and a server:
//
//	go run ./examples/ledger work
//	go run ./examples/ledger serve --listen 127.0.0.1:8080
//
// This package is the command line and the wiring. The rest is in small packages that can be read separately:
//
//	journal    parses the file, validates entries and derives their keys
//	account    the account aggregate, which accepts or refuses postings
//	entry      the entry aggregate, which is recorded once and reversed at most once
//	book       posts an entry to all its accounts atomically
//	commands   the command types and their handlers
//	reports    the read models: balances, daily movements, entries and postings
//	api        the HTTP API
package main

import (
	"context"
	"fmt"
	"io"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/spf13/cobra"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
)

func main() {
	p := program{stdout: os.Stdout, stderr: os.Stderr, now: time.Now}
	os.Exit(p.run(context.Background(), os.Args[1:]))
}

// program is one invocation of the command line.
type program struct {
	stdout io.Writer // results
	stderr io.Writer // progress, logs and errors
	now    func() time.Time

	// Tests set these fields to choose the database and to observe or crash the program. They are zero in production.
	databaseURL   string
	configurePool func(*pgxpool.Config)
	storeConfig   postgres.Config
	observer      eventstore.Observer
	wrapBroker    func(broker) broker
	maxQueueWait  time.Duration // longest wait of a request in the admission queue
}

// oneArgument requires exactly one argument. Unlike cobra.ExactArgs, its error names the argument and shows the usage.
func oneArgument(noun, usage string) cobra.PositionalArgs {
	return func(_ *cobra.Command, args []string) error {
		switch len(args) {
		case 0:
			return fmt.Errorf("name the %s: %s", noun, usage)
		case 1:
			return nil
		default:
			return fmt.Errorf("name one %s, not %d: %s; quote a name that has spaces", noun, len(args), usage)
		}
	}
}

// run executes the command line and returns the exit code. On failure it prints the error and returns 1.
func (p *program) run(ctx context.Context, args []string) int {
	ctx, stop := signal.NotifyContext(ctx, os.Interrupt, syscall.SIGTERM)
	defer stop()
	root := &cobra.Command{
		Use:   "ledger",
		Short: "Double-entry accounts in an event store",
		Long: `Double-entry accounts in an event store.

Data is stored in the PostgreSQL database at DAYBOOK_DATABASE_URL.`,
		SilenceErrors: true,
		SilenceUsage:  true,
	}
	root.AddCommand(p.importCommand(), p.balancesCommand(), p.reverseCommand(), p.historyCommand(), p.openCommand(),
		p.statementCommand(), p.searchCommand(), p.exportHistoryCommand(),
		p.closeCommand(), p.rehearseCommand(), p.serveCommand(), p.workCommand())
	root.CompletionOptions.HiddenDefaultCmd = true
	root.SetArgs(args)
	root.SetOut(p.stdout)
	root.SetErr(p.stderr)
	if err := root.ExecuteContext(ctx); err != nil {
		fmt.Fprintln(p.stderr, "ledger:", err)
		return 1
	}
	return 0
}
