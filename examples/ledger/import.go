package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/daybook-go/daybook/examples/ledger/book"
	"github.com/daybook-go/daybook/examples/ledger/journal"
)

func (p *program) importCommand() *cobra.Command {
	var strict, asIs bool
	var batch int
	from := fromStream
	command := &cobra.Command{
		Use:   "import FILE",
		Short: "Import a journal",
		Long: `Import a journal in the format of "hledger print -O csv".

Entries are posted in file order, each one atomically. The import stops at the
first entry that cannot be read or breaks a rule; earlier entries stay posted.
Importing a file again posts only its new entries.

The export omits costs and display precision. An entry that balances only with
them, such as a stock split, is refused unless --as-is is given.

By default, events are published and the read models consume the messages,
except for the balances. With --source log, they all read the event log directly
and nothing is published.`,
		Args: oneArgument("journal", "ledger import FILE"),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := from.check(); err != nil {
				return err
			}
			if batch < 1 {
				return fmt.Errorf("--batch %d is too small: use 1 or more", batch)
			}
			file, err := os.Open(args[0])
			if err != nil {
				return err
			}
			defer file.Close() // the file is read-only, so the error is irrelevant
			if !cmd.Flags().Changed("batch") {
				batch = defaultBatchSize(file)
			}
			lag := newLagMeter(p.now)
			p.observer = lag.wrap(p.observer)
			return p.withLedger(cmd.Context(), mode{reports: from}, func(ctx context.Context, l *ledger) error {
				l.waitForWorkers(ctx)
				i := &importer{ledger: l, source: from, progress: newProgress(p.stderr, file), start: p.now(), asIs: asIs}
				i.batcher = batcher{book: l.book, lag: lag, limit: batch}
				if !strict {
					i.options = append(i.options, book.OpeningAccounts())
				}
				if err := i.postFile(ctx, file, p.stderr); err != nil {
					return i.explainFailure(err)
				}
				return i.report(ctx, p)
			})
		},
	}
	command.Flags().BoolVar(&strict, "strict", false, "refuse entries to accounts that are not open, instead of opening them")
	command.Flags().BoolVar(&asIs, "as-is", false, "skip the balance and commodity checks, for an export that hledger has checked")
	command.Flags().IntVar(&batch, "batch", defaultBatch, "maximum number of entries per transaction; for a pipe, the default is 1")
	addSourceFlag(command, &from)
	return command
}

// importer holds the state of one import.
type importer struct {
	batcher
	ledger   *ledger
	source   source
	progress progress
	start    time.Time
	asIs     bool
	// spellings is nil until the file has a name with an accent.
	spellings spellings
}

// postFile posts the entries of file in order, and stops at the first error.
func (i *importer) postFile(ctx context.Context, file *os.File, stderr io.Writer) error {
	defer i.progress.done()
	keys, decomposed := journal.NewKeyer(), decomposedKeys{journal.NewKeyer()}
	warn := func(warning string) { fmt.Fprintf(stderr, "ledger: warning: %s: %s\n", file.Name(), warning) }
	for entry, err := range journal.ReadWith(io.TeeReader(file, i.progress), file.Name(), warn) {
		if err == nil {
			key := keys.Key(entry)
			err = i.postEntry(ctx, entry, key, decomposed.aliases(key, entry))
		}
		if err != nil {
			return cmp.Or(i.flush(ctx), err) // the error of a queued entry wins, because it comes earlier in the file
		}
	}
	return i.flush(ctx)
}

func (i *importer) postEntry(ctx context.Context, e journal.Entry, key string, aliases []string) error {
	e.AsIs = i.asIs
	e, err := i.inLedgerSpelling(ctx, e)
	if err != nil {
		return err
	}
	return i.add(ctx, e, key, aliases)
}

// explainFailure extends err with how much of the file was imported and how to continue.
func (i *importer) explainFailure(err error) error {
	outcome := "that entry may or may not have been stored; run the same command again"
	if isInputError(err) {
		outcome = "nothing of that entry was stored; correct the file and import it again"
	} else if i.unconfirmed > 0 {
		outcome = fmt.Sprintf("the next %d entries may or may not have been stored; run the same command again", i.unconfirmed)
	}
	var rule *journal.RuleError
	if errors.As(err, &rule) && slices.Contains([]string{journal.RuleZeroSum, journal.RuleBothSides, journal.RuleCommodity}, rule.Rule) {
		err = fmt.Errorf("%w\nif hledger accepts the entry (its export omits costs and rounding), import with --as-is", err)
	}
	return fmt.Errorf("%w\nthe %d entries before it are in the ledger (%d new, %d already imported); %s to resume",
		err, i.posted+i.duplicates, i.posted, i.duplicates, outcome)
}

// isInputError reports whether err was caused by the content of the file.
func isInputError(err error) bool {
	var rejected *book.RejectedError
	return errors.Is(err, journal.ErrSyntax) || errors.As(err, &rejected)
}

// report waits for the read models and the relay, then prints the import's statistics and the balances.
func (i *importer) report(ctx context.Context, p *program) error {
	ended := p.now()
	waitFailed := func(err error) error {
		return fmt.Errorf("%w\nall %d entries are in the ledger; run the same command again to update the reports", err, i.posted+i.duplicates)
	}
	if err := i.ledger.waitForReports(ctx, i.token); err != nil {
		return waitFailed(err)
	}
	caughtUp := p.now()
	if i.source == fromStream {
		if err := i.ledger.waitForRelay(ctx, i.token); err != nil {
			return waitFailed(err)
		}
	}
	published := p.now()
	if i.posted > 0 {
		fmt.Fprintf(p.stdout, "imported: %d new, %d already imported\n", i.posted, i.duplicates)
	} else {
		fmt.Fprintln(p.stdout, "already imported: 0 new")
	}
	took := ended.Sub(i.start)
	if i.posted == 0 {
		fmt.Fprintf(p.stdout, "took %s\n", took.Round(time.Millisecond))
	} else {
		fmt.Fprintf(p.stdout, "took %s, %.0f entries/s\n", took.Round(time.Millisecond), float64(i.posted+i.duplicates)/took.Seconds())
		if i.source == fromStream {
			fmt.Fprintf(p.stdout, "from commit to published: %s\n", i.lag.publishLag(published))
		}
		fmt.Fprintf(p.stdout, "from commit to shown by the read models: %s; up to date %s after the last entry\n",
			i.lag.projectionLag(caughtUp), caughtUp.Sub(ended).Round(100*time.Microsecond))
	}
	fmt.Fprintln(p.stdout)
	lines, err := i.ledger.balances(ctx, journal.Date{})
	if err != nil {
		return err
	}
	return writeTable(p.stdout, lines)
}
