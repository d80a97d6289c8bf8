package main

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/spf13/cobra"

	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/ops/findingstore"
	"github.com/daybook-go/daybook/internal/pg/losses"
	"github.com/daybook-go/daybook/internal/pg/pgsql"
	"github.com/daybook-go/daybook/internal/readmodel/mirror"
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
			RunE:    func(cmd *cobra.Command, _ []string) error { return s.runEpoch(cmd.Context(), postgres.EpochKeep) },
		},
		&cobra.Command{
			Use:   "new",
			Short: "Start a new epoch after possible data loss",
			Long: `Start a new epoch when events may be missing, such as after restoring a backup.
Old tokens are rejected. Rebuild every read model that is ahead of the log. This
cannot be undone.`,
			Example: examples(`epoch new --database postgres://localhost/shop`),
			Args:    cobra.NoArgs,
			RunE:    func(cmd *cobra.Command, _ []string) error { return s.runEpoch(cmd.Context(), postgres.EpochNew) },
		},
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

// runEpoch applies action, unless it is 0, and prints the epoch.
func (s *settings) runEpoch(ctx context.Context, action postgres.EpochAction) error {
	return s.withDatabase(ctx, func(pool *pgxpool.Pool) (err error) {
		var info postgres.EpochInfo
		if action == 0 {
			info, err = postgres.ReadEpoch(ctx, pool, s.schema)
		} else {
			info, err = postgres.SetEpoch(ctx, pool, s.schema, action)
		}
		if err != nil {
			return err
		} else if action != 0 {
			s.releaseAfterEpoch(ctx, pool)
		}
		if action == postgres.EpochNew {
			s.suspectLoss(ctx, pool)
			s.remindOfMirrors(ctx, pool)
		}
		if s.json {
			err = printJSON(s.out, map[string]any{
				"epoch": info.Epoch, "created_at": info.CreatedAt.UTC(), "partitions": info.Partitions,
				"made_for": info.MadeFor, "found": info.Found, "settled": info.Settled(),
			})
		} else {
			err = printf(s.out, "epoch     %s\nmade for  %s\nfound     %s\n", info.Epoch, info.MadeFor, info.Found)
		}
		if !info.Settled() {
			return fmt.Errorf("the store was restored or copied: run `daybook epoch keep` if the copy is complete and current, otherwise `daybook epoch new`")
		}
		return err
	})
}

// remindOfMirrors names the mirrors whose targets may have rows from the lost commits.
func (s *settings) remindOfMirrors(ctx context.Context, pool *pgxpool.Pool) {
	views, _ := mirror.Views(ctx, pool, s.schema) // the epoch has changed, whatever this returns
	for _, name := range slices.Sorted(maps.Keys(views)) {
		printf(s.errOut, "the target of mirror %s may have rows that its view has lost: call Resend, then delete the rows with an earlier Revision\n", name)
	}
}
