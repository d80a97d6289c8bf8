package main

import (
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/spf13/cobra"

	"github.com/daybook-go/daybook/internal/ops/browse"
	"github.com/daybook-go/daybook/internal/pg/pgsql"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

func retireConsumerCommand(s *settings) *cobra.Command {
	var act actionFlags
	cmd := &cobra.Command{
		Use:   "retire CONSUMER --reason WHY",
		Short: "Stop reporting a removed inbox, relay or dispatcher",
		Long: `Mark an inbox, relay or dispatcher as removed from the application, so that
status, the console and the alerts no longer report it as a problem. Its
checkpoints and dead letters stay. The mark is cleared if a worker runs it again.
A relay or dispatcher is still reported while messages wait for it, and its
checkpoint still holds back the cleanup of the outbox.

For other consumers, use "daybook projection drop" or "daybook saga retire".

Exit codes: 0 done, 1 failed, 2 refused.`,
		Example: examples(`retire stock --reason "renamed to inventory"`),
		Args:    namedArgs("CONSUMER"),
		RunE: func(cmd *cobra.Command, args []string) error {
			if act.reason == "" {
				return errors.New("--reason is missing: say why the consumer was removed")
			}
			s.suggest(browse.ConsumerNames, args[0])
			return s.withDatabase(cmd.Context(), true, func(db *pgxpool.Pool) error {
				kind, retired, err := registry.Retire(cmd.Context(), db, s.schema, args[0], act.options().Actor, act.reason)
				switch {
				case pgsql.IsMissing(err):
					return fmt.Errorf("schema %q has no store: check --database and --schema", s.schema)
				case err != nil:
					return err
				case !retired:
					return &exitError{exitRefused, fmt.Errorf("cannot retire %q: %s", args[0], whyNotRetired(kind))}
				}
				printf(s.out, "%s is retired until a worker runs it again\n", args[0])
				return nil
			})
		},
	}
	act.addAuditFlags(cmd, true)
	return cmd
}

func whyNotRetired(kind registry.Kind) string {
	switch {
	case kind == "":
		return "no such consumer: see `daybook status`"
	case kind.IsProjection():
		return "it is a projection: use `daybook projection pause`, then `daybook projection drop`"
	case kind == registry.Saga:
		return "it belongs to a saga: use `daybook saga retire`"
	}
	return "a worker is running it: stop the worker and wait for its lease to end"
}
