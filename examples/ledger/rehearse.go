package main

import (
	"errors"
	"fmt"
	"log/slog"

	"github.com/spf13/cobra"
)

func (p *program) rehearseCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "rehearse",
		Short: "Report what this build would change in the stored data",
		Long: `Replay the stored events with this build, and compare the results with the read
models and snapshots. Nothing is written. The exit code is 1 if something would change.`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return p.withApp(cmd.Context(), mode{reports: fromStream, dispatch: true}, func(l *ledger) error {
				l.level.Set(slog.LevelInfo) // shows the progress
				report, err := l.app.Rehearse(cmd.Context())
				fmt.Fprint(p.stdout, report)
				return errors.Join(err, report.Err())
			})
		},
	}
}
