package main

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/spf13/cobra"

	"github.com/daybook-go/daybook/eventstore/privacy/erasure"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/ops/erasing"
	"github.com/daybook-go/daybook/internal/ops/mover"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/placement"
	"github.com/daybook-go/daybook/internal/store/tenantsql"
)

func tenantReleaseCommand(s *settings) *cobra.Command {
	var force bool
	cmd := &cobra.Command{
		Use:   "release [TENANT]",
		Short: "Serve the tenants that a shard holds after a restore",
		Long: `Compare the tenants that a restored shard holds with those of the other shards,
and serve the ones that have not moved since the backup. A running application
does this by itself.

With --force, serve them without an answer from the other shards. If a tenant has
moved, two shards then take its writes until a process sees both. With TENANT,
--force also serves an outdated copy, or one that a move had not finished.` + tenantExitCodes,
		Example: examples("tenant release --shard s1", "tenant release acme --shard s1 --force"),
		Args:    cobra.MaximumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			ctx := cmd.Context()
			if s.allShards() {
				return s.shardMissing()
			}
			return s.withDatabase(ctx, func(db *pgxpool.Pool) error {
				table := tenantsql.Table{DB: db, Schema: s.schema}
				copies, err := table.Fenced(ctx, s.tenant)
				if err != nil {
					return s.addRemedy(err)
				} else if len(copies) == 0 {
					return printf(s.out, "no tenant is held\n")
				} else if force {
					return s.forceRelease(ctx, table, copies)
				} else if err := s.releaseHeld(ctx, table, copies); err != nil {
					return err
				}
				return printf(s.out, "no tenant is held any more; `daybook status` lists any that have moved away since the backup\n")
			})
		},
	}
	cmd.Flags().BoolVar(&force, "force", false, "do not ask the other shards")
	return cmd
}

// releaseHeld compares fenced copies with those of the other shards. It returns an error if any stays held.
func (s *settings) releaseHeld(ctx context.Context, table tenantsql.Table, copies []tenantsql.Copy) error {
	silent := fmt.Errorf("give all shards in %s or --shard-url", shardsVariable)
	if len(s.shards) > 0 {
		names := mapSlice(copies, func(c tenantsql.Copy) string { return c.Tenant })
		if err := s.withShards(ctx, func(c *placement.Cluster) (err error) {
			silent, err = c.Compare(ctx, names...)
			return err
		}); err != nil {
			return err
		}
	}
	rest, err := table.Fenced(ctx, s.tenant)
	if err != nil {
		return err
	} else if len(rest) > 0 {
		return &exitError{exitRefused, errors.Join(fmt.Errorf("the shard does not serve %s yet: see `daybook status`", pluralize(int64(len(rest)), "tenant")), silent)}
	}
	return nil
}

// forceRelease removes fences. Unless the command names a tenant, it leaves the unfinished copies as they are.
func (s *settings) forceRelease(ctx context.Context, table tenantsql.Table, copies []tenantsql.Copy) error {
	if s.tenant == "" {
		copies = slices.DeleteFunc(copies, func(c tenantsql.Copy) bool { return c.State == tenancy.Arriving })
		n, err := table.SetFence(ctx, tenantsql.Unfenced, copies...)
		if err != nil {
			return err
		}
		return printf(s.out, "released %s\n", pluralize(n, "tenant"))
	}
	if served, err := table.Serve(ctx, copies[0]); err != nil {
		return err
	} else if !served {
		return errors.New("the tenant has changed meanwhile: try again")
	}
	return printf(s.out, "released tenant %s\n", s.tenant)
}

// releaseAfterEpoch releases the tenants that a change of the epoch has made a shard hold, or says how to. A store that
// is not migrated yet holds none.
func (s *settings) releaseAfterEpoch(ctx context.Context, db *pgxpool.Pool) {
	table := tenantsql.Table{DB: db, Schema: s.schema}
	copies, err := table.Fenced(ctx, "")
	if err == nil && len(copies) > 0 {
		err = s.releaseHeld(ctx, table, copies)
	}
	if err != nil && !pgsql.IsMissing(err) {
		printf(s.errOut, "Warning: %s\nAn application releases the tenants once all shards answer, and so does `daybook tenant release`.\n", sanitize(err.Error(), 1000))
	}
}

func tenantEvictCommand(s *settings) *cobra.Command {
	var discard bool
	cmd := &cobra.Command{
		Use:   "evict TENANT",
		Short: "Remove an older copy of a tenant from a restored shard",
		Long: `Remove the copy of a tenant that a restore has brought back after a move. Give all
shards, and name the one with the older copy in --shard. Its workers remove the
data. This cannot be undone.

The command refuses a copy with writes that the newer copy lacks. Save them with
"tenant export", and then add --discard-writes.` + tenantExitCodes,
		Example: examples(`tenant evict acme --shard s1`),
		Args:    namedArgs("TENANT"),
		RunE: func(cmd *cobra.Command, args []string) error {
			ctx := cmd.Context()
			if len(s.shards) == 0 {
				return fmt.Errorf("this command compares shards: give all of them in %s or --shard-url", shardsVariable)
			} else if s.allShards() {
				return s.shardMissing()
			}
			return s.withShards(ctx, func(c *placement.Cluster) error {
				if err := mover.Evict(ctx, c, args[0], s.shard, discard); errors.Is(err, mover.ErrKept) {
					return &exitError{exitRefused, err}
				} else if err != nil {
					return err
				}
				removal := erasure.Request{Tenant: args[0], Moved: true, Actor: "daybook", Reason: "older copy"}
				if discard {
					removal.Reason += ", with --discard-writes"
				}
				if err := erasing.New(c.Pools[s.shard], s.schema).Start(ctx, removal); err != nil {
					return err
				}
				return printf(s.out, s.hint("Tenant %s has left this shard. `daybook erasure list` shows the removal of its data.\n"), args[0])
			})
		},
	}
	cmd.Flags().BoolVar(&discard, "discard-writes", false, "also remove writes that the newer copy lacks")
	return cmd
}
