package main

import (
	"errors"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/spf13/cobra"
)

func sagaRetireCommand(s *settings) *cobra.Command {
	var act actionFlags
	cmd := &cobra.Command{
		Use:   "retire SAGA --reason WHY",
		Short: "Stop a saga or reactor permanently",
		Long: `Stop a saga or reactor, even in processes that still register it. This cannot be
undone. It is refused while the saga has unfinished instances or dead letters.

Exit codes: 0 done, 1 failed, 2 refused.`,
		Example: examples(`saga retire reminder --reason "the feature was removed"`),
		Args:    namedArgs("SAGA"),
		RunE: func(cmd *cobra.Command, args []string) error {
			if act.reason == "" {
				return errors.New("--reason is missing: give a reason for the audit record")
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
	act.addAuditFlags(cmd, true)
	return cmd
}
