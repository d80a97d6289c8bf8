package main

import (
	"errors"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/spf13/cobra"
)

func retireCommand(s *settings) *cobra.Command {
	var act action
	cmd := &cobra.Command{
		Use:   "retire SAGA --reason WHY",
		Short: "Stop a saga or reactor permanently",
		Args:  sagaArgs("SAGA"),
		RunE: func(cmd *cobra.Command, args []string) error {
			if act.reason == "" {
				return errors.New("--reason is missing: say why, it is stored with the saga")
			}
			return s.withDatabase(cmd.Context(), true, func(db *pgxpool.Pool) error {
				if err := act.operator(s, db).Retire(cmd.Context(), args[0]); err != nil {
					return err
				}
				printf(s.out, "%s is retired: remove it from the application\n", args[0])
				return nil
			})
		},
	}
	cmd.Flags().StringVar(&act.reason, "reason", "", "why; it is stored with the saga (required)")
	cmd.Flags().StringVar(&act.actor, "actor", "", "who decides (default user@host)")
	return sagaHelp(cmd, "Stops a saga or reactor, even in processes that still register it. This cannot be undone.\n"+
		"It is refused while the saga has unfinished instances or dead letters.\n\n"+
		"Exit codes: 0 done, 1 failed, 2 refused, nothing was changed.",
		"daybook saga retire reminder --reason \"the feature was removed\"")
}
