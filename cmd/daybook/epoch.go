package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/spf13/cobra"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/ops/erasing"
	"github.com/daybook-go/daybook/internal/ops/findingstore"
	"github.com/daybook-go/daybook/internal/projection/mirror"
	"github.com/daybook-go/daybook/internal/store/losses"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/pgstore"
)

func epochCommand(s *settings) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "epoch",
		Short: "Show the store's epoch, or confirm it after a restore",
		Long: `Show the store's epoch, which identifies one history of the log. After a move or
a restore to another database, applications refuse to start until you run "epoch
keep" or "epoch new".

Exit codes: 0 the epoch matches this database, 1 it does not or the command
failed.`,
		Example: examples(`epoch -o json`),
		Args:    cobra.NoArgs,
		RunE:    func(cmd *cobra.Command, _ []string) error { return s.runEpoch(cmd.Context(), 0) },
	}
	s.addOutputFlag(cmd)
	cmd.AddCommand(
		&cobra.Command{
			Use:   "keep",
			Short: "Keep the epoch after a complete move",
			Long: `Keep the epoch, so that tokens and checkpoints stay valid. Use this only if all
data was copied and nothing was written to the old database since. It cannot be
undone.`,
			Example: examples(`epoch keep --database postgres://localhost/shop`),
			Args:    cobra.NoArgs,
			RunE:    func(cmd *cobra.Command, _ []string) error { return s.runEpoch(cmd.Context(), pgstore.EpochKeep) },
		},
		epochNewCommand(s),
		&cobra.Command{
			Use:   "accept-loss LOSS",
			Short: "Close the finding about lost commits",
			Long: `Close the finding commits-lost:LOSS, which "check --findings" lists after a
failover or a restore. First repeat the erasures, and repair the mirrors' targets
and other systems. A later loss is a new finding.`,
			Example: examples(`epoch accept-loss 10004711 --database postgres://localhost/shop`),
			Args:    cobra.ExactArgs(1),
			RunE:    func(cmd *cobra.Command, args []string) error { return s.acceptLoss(cmd.Context(), args[0]) },
		},
	)
	return cmd
}

func epochNewCommand(s *settings) *cobra.Command {
	var list string
	var none bool
	cmd := &cobra.Command{
		Use:   "new",
		Short: "Start a new epoch after possible data loss",
		Long: `Start a new epoch when events may be missing, such as after restoring a backup.
Old tokens are rejected, and every mirror sends its rows again. Rebuild every
read model that is ahead of the log. This cannot be undone.

A backup still has the people and streams that were erased after it was taken.
The command therefore first imports your latest "erasure export". Applications
serve nothing until their workers have repeated those erasures.`,
		Example: examples(`epoch new --erasures erasures.jsonl`, `epoch new --no-erasures`),
		Args:    cobra.NoArgs,
	}
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		ctx := cmd.Context()
		return s.withDatabase(ctx, func(pool *pgxpool.Pool) error {
			if _, err := pgstore.ReadEpoch(ctx, pool, s.schema); err != nil {
				return err
			} else if none == (list != "") {
				return errors.New("a restore brings erased people and deleted streams back: " +
					"give either --erasures FILE with your latest `daybook erasure export`, or --no-erasures if nothing was erased or deleted since the backup")
			} else if none {
				return s.applyEpoch(ctx, pool, pgstore.EpochNew)
			}
			// The list comes first, so that the store cannot open without it. A tenant that is moving needs the open store.
			added, err := s.importList(ctx, erasing.New(pool, s.schema), list)
			if err != nil && !errors.Is(err, eventstore.ErrTenantMoved) {
				return fmt.Errorf("the epoch is unchanged: %w", err)
			}
			printf(s.errOut, s.hint("%s added. The application's workers remove the copies; `daybook erasure list` shows the pending work.\n"), pluralize(added, "erasure"))
			return errors.Join(s.applyEpoch(ctx, pool, pgstore.EpochNew), err)
		})
	}
	cmd.Flags().StringVar(&list, "erasures", "", "first import this `FILE` of \"erasure export\"; - is standard input")
	cmd.Flags().BoolVar(&none, "no-erasures", false, "state that nothing was erased or deleted since the backup")
	return cmd
}

// suspectLoss lists a new epoch among the findings. postgres.SetEpoch does not, because programs also call it for the copies
// of a template. A store whose schema is too old for findings gets the warning instead.
func (s *settings) suspectLoss(ctx context.Context, pool *pgxpool.Pool) {
	if err := losses.RecordNewEpoch(ctx, pgsql.ReadCommitted(pool), s.schema); err != nil {
		printf(s.errOut, "warning: the suspicion %s was not recorded: %s\n", findingstore.CommitsLost, sanitize(err.Error(), 200))
	}
}

// acceptLoss accepts a loss of commits, by its name or the ID of its finding.
func (s *settings) acceptLoss(ctx context.Context, name string) error {
	name = strings.TrimPrefix(name, findingstore.CommitsLost+":")
	return s.withDatabase(ctx, func(pool *pgxpool.Pool) error {
		found, err := losses.Accept(ctx, pgsql.ReadCommitted(pool), s.schema, name)
		if err != nil {
			return fmt.Errorf("accept loss %q: %w", name, err)
		} else if !found {
			return fmt.Errorf("no loss is named %q: take the name from `daybook check --findings`", name)
		}
		return printf(s.out, "accepted %s:%s\n", findingstore.CommitsLost, name)
	})
}

func (s *settings) runEpoch(ctx context.Context, action pgstore.EpochAction) error {
	return s.withDatabase(ctx, func(pool *pgxpool.Pool) error { return s.applyEpoch(ctx, pool, action) })
}

// applyEpoch applies action, unless it is 0, and prints the epoch.
func (s *settings) applyEpoch(ctx context.Context, pool *pgxpool.Pool, action pgstore.EpochAction) (err error) {
	var info postgres.EpochInfo
	if action == 0 {
		info, err = pgstore.ReadEpoch(ctx, pool, s.schema)
	} else {
		info, err = pgstore.SetEpoch(ctx, pool, s.schema, action)
	}
	if err != nil {
		return err
	}
	if action == pgstore.EpochNew {
		s.suspectLoss(ctx, pool)
		s.remindOfMirrors(ctx, pool)
	}
	if action != 0 {
		s.releaseAfterEpoch(ctx, pool)
	}
	if s.json {
		err = printJSON(s.out, map[string]any{
			"epoch": info.Epoch, "created_at": info.CreatedAt.UTC(), "partitions": info.Partitions,
			"made_for": info.MadeFor, "found": info.Found, "settled": info.MadeFor == info.Found,
		})
	} else {
		err = printf(s.out, "epoch     %s\nmade for  %s\nfound     %s\n", info.Epoch, info.MadeFor, info.Found)
	}
	if info.MadeFor != info.Found {
		return fmt.Errorf("the store was restored or copied: run `daybook epoch keep` if the copy is complete and current, otherwise `daybook epoch new`")
	}
	return err
}

// remindOfMirrors names the mirrors whose targets may have rows that only the lost commits had. The store no longer knows
// their keys.
func (s *settings) remindOfMirrors(ctx context.Context, pool *pgxpool.Pool) {
	views, _ := mirror.Views(ctx, pool, s.schema) // the epoch has changed, whatever this returns
	for _, name := range slices.Sorted(maps.Keys(views)) {
		printf(s.errOut, "Mirror %s sends all its rows again. When that copy has ended, delete the target's rows with an earlier Revision.\n", name)
	}
}
