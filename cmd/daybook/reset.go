package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/spf13/cobra"

	"github.com/daybook-go/daybook/internal/ops/reset"
	"github.com/daybook-go/daybook/internal/projection/mirror"
	"github.com/daybook-go/daybook/internal/store/development"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

const resetHelp = `Drop a store with all its events, and the tables of its projections. This cannot
be undone. Your own tables stay, and a development database keeps its mark.

Unless --confirm names the database, the command only lists what it would drop.
It refuses while a process runs on the store, or if objects of your own, such as
views, foreign keys, indexes or triggers, depend on Daybook's.

Exit codes: 0 done, 1 failed, 2 nothing was dropped.`

func resetCommand(s *settings) *cobra.Command {
	var confirmed string
	var ifDevelopment bool
	cmd := &cobra.Command{
		Use:     "reset --confirm DATABASE",
		Short:   "Drop all events and everything else that Daybook has made",
		Long:    resetHelp,
		Example: examples("reset", "reset --confirm example_com_shop"),
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return s.withPool(cmd.Context(), func(pool *pgxpool.Pool) error {
				if ifDevelopment {
					if err := requireDevelopment(cmd.Context(), pool); err != nil {
						return err
					}
				}
				return s.reset(cmd.Context(), pool, confirmed)
			})
		},
	}
	cmd.Flags().StringVar(&confirmed, "confirm", "", "name of the `DATABASE`, to confirm that its store is to be dropped")
	cmd.Flags().BoolVar(&ifDevelopment, "if-development", false, "refuse unless it is a development database")
	return cmd
}

func requireDevelopment(ctx context.Context, pool *pgxpool.Pool) error {
	marked, err := development.IsMarked(ctx, pool)
	if err != nil || marked {
		return err
	}
	return &exitError{exitRefused, fmt.Errorf("nothing was dropped, because %s is not a development database: give the URL of yours with --database",
		databaseAddress(pool.Config()))}
}

func (s *settings) reset(ctx context.Context, pool *pgxpool.Pool, confirmed string) error {
	mirrors, _ := mirror.Views(ctx, pool, s.schema) // a missing or damaged store can be reset too
	plan, err := reset.Run(ctx, pool, s.schema, confirmed)
	if pgsql.Is(err, pgsql.InsufficientPrivilege) { // not wrapped, because the usual advice to apply the grants cannot help
		return &exitError{exitRefused, fmt.Errorf("nothing was dropped: %v: connect as the role that owns the store and its projections", err)}
	}
	if err != nil {
		return err
	}
	kind := "not a development database"
	if plan.Development {
		kind = "a development database"
	}
	printf(s.out, "%s is %s.\n", databaseAddress(pool.Config()), kind)
	if plan.HasStore {
		printReset(s.out, plan)
		for _, name := range slices.Sorted(maps.Keys(mirrors)) {
			printf(s.out, "The target of mirror %q keeps its rows: empty it before the mirror runs again.\n", name)
		}
	} else {
		printf(s.out, "Schema %q has no store, so there is nothing to drop.\n", s.schema)
	}
	switch {
	case len(plan.Obstacles) > 0:
		return &exitError{exitRefused, errors.New("nothing was dropped:\n" + strings.Join(plan.Obstacles, "\n"))}
	case plan.Done, !plan.HasStore && (confirmed == "" || confirmed == plan.Database):
		return nil
	}
	cause := "--confirm is missing"
	if confirmed != "" {
		cause = fmt.Sprintf("--confirm %q is not the name of the database", confirmed)
	}
	return &exitError{exitRefused, fmt.Errorf("nothing was dropped, because %s: run `%s`", cause, s.resetCommandLine(plan.Database))}
}

func (s *settings) resetCommandLine(database string) string {
	line := development.ResetCommand(database, s.schema)
	if s.url != "" { // the URL may have a password
		line += " --database URL"
	}
	return line
}

func printReset(out io.Writer, p reset.Plan) {
	if p.Done {
		printLine(out, "Dropped:")
	} else {
		printLine(out, "A reset drops:")
	}
	events := pluralize(p.Events, "event")
	if p.Events == reset.MaxCounted {
		events += " or more"
	}
	printf(out, "  the store in schema %q, with %s\n", p.Schema, events)
	for _, object := range p.Objects {
		printf(out, "  %s\n", object)
	}
	if p.Shard != "" {
		printf(out, "The store is shard %q. Reset the other shards too, because the directory still places tenants here.\n", p.Shard)
	}
	for _, name := range p.Undeclared {
		printf(out, "Projection %q declares no Tables, so its tables stay: empty them before it runs again.\n", name)
	}
}
