package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"runtime/debug"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/spf13/cobra"

	"github.com/daybook-go/daybook/internal/ops/transfer"
	"github.com/daybook-go/daybook/projection/admin"
)

// withTransfer runs f on an explicitly selected store, and shows its progress on standard error.
func (s *settings) withTransfer(ctx context.Context, f func(transfer.Database, *progressBar) error) error {
	err := s.withDatabase(ctx, func(pool *pgxpool.Pool) error {
		store, err := s.openStore(ctx, pool, slog.New(slog.DiscardHandler)) // the result has the warnings of an import
		if err != nil {
			return err
		}
		defer store.Close()
		bar := newProgressBar(s.errOut)
		defer bar.Finish()
		return f(transfer.Database{Pool: pool, Store: store, Schema: s.schema, Progress: func(phase string, done, total int64) {
			bar.Update(admin.Status{State: phase, Applied: done, Head: total})
		}}, bar)
	})
	if err != nil && ctx.Err() != nil {
		return &exitError{exitInterrupted, fmt.Errorf("interrupted: %w", err)}
	}
	return err
}

func exportCommand(s *settings) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "export [FILE]",
		Short: "Write all events to a JSON Lines file",
		Long: `Write all events in log order, then the wrapped keys and the erasures. Without
FILE, or with -, the lines go to standard output and the summary to standard
error.

FILE must not exist, and only its owner can read it. An interrupted export
leaves FILE.partial, from which the same command resumes.

A later "daybook forget" does not reach the file: protect it like a backup.`,
		Example: examples(`export events.jsonl`, `export | gzip > events.jsonl.gz`),
		Args:    namedArgs("[FILE]"),
	}
	cmd.RunE = func(cmd *cobra.Command, args []string) error { return s.export(cmd.Context(), "", args) }
	s.addOutputFlag(cmd)
	return cmd
}

// export writes the store, or one tenant, to the file in args.
func (s *settings) export(ctx context.Context, tenant string, args []string) error {
	toFile := len(args) == 1 && args[0] != "-"
	if f, ok := s.out.(*os.File); ok && !toFile && isTerminal(f) {
		return errors.New("standard output is a terminal: give a FILE, or redirect the output")
	} else if toFile && strings.HasSuffix(args[0], ".gz") {
		return fmt.Errorf("FILE %q would not be compressed: use `daybook export | gzip`, or compress the file afterwards", args[0])
	}
	var result transfer.ExportResult
	summary := *s
	err := s.withTransfer(ctx, func(d transfer.Database, _ *progressBar) (err error) {
		if d.Tenant = tenant; toFile {
			result, err = d.ExportFile(ctx, args[0])
		} else {
			summary.out = s.errOut
			result, err = d.Export(ctx, s.out)
		}
		return err
	})
	return printResult(&summary, result, err, printExport)
}

func printExport(w io.Writer, r transfer.ExportResult, _ time.Time) error {
	if r.Resumed > 0 {
		printf(w, "Resumed after %s.\n", pluralize(r.Resumed, "event"))
	}
	if r.Keys > 0 {
		printLine(w, "The export and the keyset together reveal personal data, also after a later `daybook forget`: protect it like a backup.")
	}
	if r.Discarded > 0 {
		printf(w, "Warning: the export has %s that these projections have discarded: %s. The target tries each again: "+
			"it applies those that succeed, and parks the others until you run `daybook deadletter discard` there.\n",
			pluralize(r.Discarded, "event"), strings.Join(r.DiscardedBy, ", "))
	}
	printLine(w, "An export leaves behind idempotency keys, sagas, timers, queued commands, unpublished messages and dead letters.")
	return printf(w, "Exported %s up to position %d, %s and %s.\n",
		pluralize(r.Events, "event"), r.Position, pluralize(r.Keys, "wrapped key"), pluralize(r.Erasures, "erasure"))
}

func tenantExportCommand(s *settings) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "export NAME [FILE]",
		Short: "Write one tenant's events to a JSON Lines file",
		Long: `Write a tenant's events in log order, then its wrapped keys and its erasures.
"daybook import" reads the file. FILE works as it does for "daybook export".

Neither "daybook forget" nor "daybook tenant delete" reaches the file: protect
it like a backup.`,
		Example: examples(`tenant export acme acme.jsonl`),
		Args:    namedArgs("NAME [FILE]"),
		RunE:    func(cmd *cobra.Command, args []string) error { return s.export(cmd.Context(), args[0], args[1:]) },
	}
	s.addOutputFlag(cmd)
	return cmd
}

// importMemory makes the garbage collector keep an import below 1 GiB. The names in the longest line take about half of that.
const importMemory = 768 << 20

func importCommand(s *settings) *cobra.Command {
	var opts transfer.ImportOptions
	var tenant string
	cmd := &cobra.Command{
		Use:   "import FILE",
		Short: "Store the events of a JSON Lines file",
		Long: `Store the events of "daybook export", or of another system. Use - as FILE to read
standard input. The file may be compressed with gzip.

Every line is checked first, so a bad line stores nothing. Stored events are
skipped, so the same command resumes an interrupted import. Nothing is published.

Payloads are compared with the event types that App.Migrate has recorded. Import
refuses those that the application cannot read as they are, such as an unknown
type, or a number that is null or missing. It also refuses personal values, which
it cannot encrypt. Streams that no aggregate loads are imported with a warning.
Try a file with --dry-run first, because a stored event cannot be corrected.

A stream that has other events in the store is an error. With --leave-out-changed,
the rest of such a stream is left out and listed, so commands can keep running.

The events count as history: read models apply them, sagas and reactors skip them,
and handlers emit nothing. With --run-sagas, they have the effects of new events.

A line needs stream, type and data:
  {"stream":"account-42","type":"account.opened","data":{"Owner":"c-7"}}
It may have version, id, recorded_at, schema_version, partition_key, tenant,
correlation_id, causation_id, actor, headers, closes and starts_period. A payload
that is not JSON needs data_base64 and content_type instead of data. A line has
at most 96 MiB, and its payload at most 64 MiB.`,
		Example: examples(`import events.jsonl --dry-run`, `import events.jsonl`),
		Args:    namedArgs("FILE"),
	}
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		debug.SetMemoryLimit(min(debug.SetMemoryLimit(-1), importMemory)) // GOMEMLIMIT may be lower
		in := s.in
		if args[0] != "-" {
			file, err := os.Open(args[0])
			if err != nil {
				return err
			}
			defer file.Close()
			in = file
		}
		if file, ok := in.(*os.File); ok {
			if info, err := file.Stat(); err == nil && info.Mode().IsRegular() {
				opts.Size = info.Size()
			}
		}
		var result transfer.ImportResult
		err := s.withTransfer(cmd.Context(), func(d transfer.Database, bar *progressBar) (err error) {
			if s.pooler {
				return errors.New("import needs temporary tables, which a pooler in transaction mode loses: connect directly, or give --session-pooler for one in session mode")
			}
			d.Tenant = tenant
			opts.Checked = func(r transfer.ImportResult) {
				if bar.Finish(); !s.json {
					printImportWarnings(s.out, r)
				} else if !opts.DryRun {
					printImportWarnings(s.errOut, r)
				}
			}
			result, err = d.Import(cmd.Context(), in, opts)
			return err
		})
		return printResult(s, result, err, func(w io.Writer, r transfer.ImportResult, _ time.Time) error { return printImport(w, r, opts.DryRun) })
	}
	cmd.Flags().BoolVar(&opts.DryRun, "dry-run", false, "check the file against the store without changing anything")
	cmd.Flags().StringVar(&tenant, "tenant", "", "put the events of a store without tenants into this tenant")
	cmd.Flags().BoolVar(&opts.RunSagas, "run-sagas", false, "let sagas, reactors, handlers and OnFire treat the imported events as new ones")
	cmd.Flags().BoolVar(&opts.LeaveOutChanged, "leave-out-changed", false, "leave out the streams that have other events in the store, and list them")
	cmd.Flags().BoolVar(&opts.SkipShapeCheck, "skip-shape-check", false, "import payloads that the application cannot read as they are, and only warn of them")
	s.addOutputFlag(cmd)
	return cmd
}

func printImport(w io.Writer, r transfer.ImportResult, dryRun bool) error {
	added := r.Events - r.Skipped - r.LeftOutEvents
	switch {
	case added == 0:
	case r.Effects:
		printLine(w, "The events have the effects of new ones, also in consumers that are installed later.")
	default:
		printLine(w, "The events have no effects: read models apply them, sagas and reactors skip them, and handlers emit nothing. See --run-sagas.")
	}
	if r.RepeatsEffects {
		printLine(w, "Warning: the events are from an export, and have had their effects. --run-sagas repeats them, also for finished work: "+
			"a saga whose streams are closed compensates, and messages are sent again, with \"[erased]\" for forgotten values. "+
			"To copy a store, import without --run-sagas.")
	}
	if len(r.Sagas) > 0 {
		printf(w, "These sagas and reactors react to the events: %s.\n", strings.Join(r.Sagas, ", "))
	}
	if len(r.Rebuild) > 0 {
		printf(w, "These projections read only a topic and miss the events, so let a new version read the log: %s.\n", strings.Join(r.Rebuild, ", "))
	}
	if r.LacksLifecycle {
		printLine(w, "The file is from an earlier release, and does not say which streams are closed: export again with this release, and import that file too.")
	}
	if r.Unencrypted > 0 {
		printf(w, "Personal fields are not encrypted in %s, so `daybook forget` cannot erase them.\n", pluralize(r.Unencrypted, "event"))
	}
	if r.KeyringReplaced {
		printLine(w, "The file's keyring replaces the store's unused one: restart the application after the import, with the source's keyset.")
	}
	printLeftOut(w, r)
	if dryRun {
		return printf(w, "Dry run: would import %s and skip %d already stored.\n", pluralize(added, "event"), r.Skipped)
	}
	return printf(w, "Imported %s and %s; skipped %d already stored.\n", pluralize(r.Imported, "event"), pluralize(r.Erasures, "erasure"), r.Skipped)
}
