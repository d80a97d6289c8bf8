package main

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/spf13/cobra"

	"github.com/daybook-go/daybook/internal/ops/browse"
	"github.com/daybook-go/daybook/internal/projection/mirror"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

func retireConsumerCommand(s *settings) *cobra.Command {
	var act actionFlags
	cmd := &cobra.Command{
		Use:   "retire CONSUMER --reason WHY",
		Short: "Retire a removed inbox, relay, dispatcher or mirror",
		Long: `Mark an inbox, relay or dispatcher as removed from the application, so that
status, the console and the alerts no longer report it as a problem. Its
checkpoints and dead letters stay. The mark is cleared if a worker runs it again.
A relay or dispatcher is still reported while messages wait for it, and its
checkpoint still holds back the cleanup of the outbox.

A mirror is deleted with its unsent changes, so that erasures no longer wait for
it. Its target keeps its rows: delete them yourself. If an inbox has the same
name, write mirror/NAME.

For other consumers, use "daybook projection drop" or "daybook saga retire".

Exit codes: 0 done, 1 failed, 2 refused.`,
		Example: examples(`retire stock --reason "renamed to inventory"`),
		Args:    namedArgs("CONSUMER"),
		RunE: func(cmd *cobra.Command, args []string) error {
			if act.reason == "" {
				return errors.New("--reason is missing: say why the consumer was removed")
			}
			return s.withDatabase(cmd.Context(), func(db *pgxpool.Pool) error {
				kind, retired, err := registry.Retire(cmd.Context(), db, s.schema, args[0], act.options().Actor, act.reason)
				switch {
				case pgsql.IsMissing(err):
					return fmt.Errorf("schema %q has no store: check --database and --schema", s.schema)
				case err != nil:
					return err
				case !retired:
					return retireMirror(cmd.Context(), s, db, args[0], kind)
				}
				printf(s.out, "%s is retired until a worker runs it again\n", args[0])
				return nil
			})
		},
	}
	act.addAuditFlags(cmd, true)
	return cmd
}

// retireMirror is for a name under which no consumer was retired. kind is that of the consumer with this name, if any.
func retireMirror(ctx context.Context, s *settings, db *pgxpool.Pool, name string, kind registry.Kind) (err error) {
	ref := mirror.Ref{Store: s.schema, Name: strings.TrimPrefix(name, "mirror/")}
	var found bool
	if kind == "" || kind.IsProjection() { // a mirror may be named after its view
		found, err = ref.Remove(ctx, db)
	}
	switch {
	case errors.Is(err, mirror.ErrRunning):
		return &exitError{exitRefused, fmt.Errorf("cannot retire %q: %w", name, err)}
	case err != nil:
		return err
	case !found:
		s.suggest(browse.RetirableNames, name)
		return &exitError{exitRefused, fmt.Errorf("cannot retire %q: %s", name, whyNotRetired(kind))}
	}
	printf(s.out, "mirror %s is removed; no change or erasure reaches its target any more, so delete the rows there\n", ref.Name)
	return nil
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
