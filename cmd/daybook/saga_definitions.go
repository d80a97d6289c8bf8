package main

import (
	"errors"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/spf13/cobra"

	"github.com/daybook-go/daybook/internal/ops/browse"
)

func sagaWithdrawCommand(s *settings) *cobra.Command {
	var act actionFlags
	var newest int
	cmd := &cobra.Command{
		Use:   "withdraw SAGA --newest VERSION --reason WHY",
		Short: "Withdraw a saga version after a rollback",
		Long: `Make an older version of a saga the newest again, after a permanent rollback.
Until then, processes without the newer version leave the saga's events
unprocessed, so none is lost.

Afterwards, events that only the withdrawn version reads are skipped
permanently. Instances that started on that version wait for a process that has
it.

First stop every process that has the newer version. Otherwise it makes its
version the newest again, and logs that. To give it time to do so, the other
processes wait for one lease (Config.Lease, 10s by default) before they continue.

Exit codes: 0 done, 1 failed, 2 refused.`,
		Example: examples(`saga withdraw checkout --newest 1 --reason "version 2 was rolled back"`),
		Args:    namedArgs("SAGA"),
		RunE: func(cmd *cobra.Command, args []string) error {
			switch {
			case act.reason == "":
				return errors.New(reasonMissing)
			case newest < 1:
				return errors.New("--newest is missing: give the deployed version, from 1")
			}
			s.suggest(browse.SagaNames, args[0])
			return s.withDatabase(cmd.Context(), func(db *pgxpool.Pool) error {
				if err := act.operator(s, db).Withdraw(cmd.Context(), args[0], newest); err != nil {
					return err
				}
				printf(s.out, "version %d is the newest of %s: its workers resume shortly, unless a newer version is still running\n", newest, sanitize(args[0], 100))
				return nil
			})
		},
	}
	cmd.Flags().IntVar(&newest, "newest", 0, "`VERSION` that becomes the newest (required)")
	act.addAuditFlags(cmd, true)
	return cmd
}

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
				return errors.New(reasonMissing)
			}
			s.suggest(browse.SagaNames, args[0])
			return s.withDatabase(cmd.Context(), func(db *pgxpool.Pool) error {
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
