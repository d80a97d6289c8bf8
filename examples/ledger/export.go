package main

import (
	"fmt"
	"log/slog"

	"github.com/spf13/cobra"
)

// historyVersion is the version of the history files. Raise it when the fields of an event change.
const historyVersion = 1

func (p *program) exportHistoryCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "export-history DIR",
		Short: "Write the events as files for DuckDB and object storage",
		Long: `Bring the files in DIR up to date with the event log. They are gzipped JSON Lines.

A later run writes only the files that have changed. If the command is
interrupted, run it again.`,
		Args: oneArgument("directory", "ledger export-history DIR"),
		RunE: func(cmd *cobra.Command, args []string) error {
			return p.withApp(cmd.Context(), mode{}, func(l *ledger) error {
				if err := l.app.Migrate(cmd.Context()); err != nil {
					return err
				}
				l.level.Set(slog.LevelInfo) // shows the progress
				written, err := l.app.ExportHistory(cmd.Context(), args[0], historyVersion)
				if err != nil {
					return err
				}
				fmt.Fprintf(p.stdout, "%s is up to date; files written: %d\n", args[0], written)
				return nil
			})
		},
	}
}
