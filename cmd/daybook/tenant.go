package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/spf13/cobra"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/ops/browse"
	"github.com/daybook-go/daybook/internal/store/placement"
	"github.com/daybook-go/daybook/internal/store/tenantsql"
)

func tenantCommand(s *settings) *cobra.Command {
	return listingCommand(s, "tenant", "Add, list, suspend, move, export and delete tenants", tenantListCommand, tenantAddCommand(s),
		tenantStateCommand(s, "suspend", "Stop serving a tenant", `Stop serving a tenant. Once the command has returned, the tenant's commands, loads
and reads fail in every process. Its queued work waits, and its data stays.`, tenantsql.Table.Suspend),
		tenantStateCommand(s, "resume", "Serve a suspended tenant again", "Serve a suspended tenant again. Its queued work continues.", tenantsql.Table.Resume),
		tenantMoveCommand(s), tenantDeleteCommand(s), tenantExportCommand(s), tenantReleaseCommand(s), tenantEvictCommand(s))
}

// tenantRow is a tenant in the output.
type tenantRow struct {
	Name   string          `json:"name"`
	State  tenancy.State   `json:"state"`
	Since  time.Time       `json:"since"`
	Actor  string          `json:"actor"`
	Reason string          `json:"reason"`
	Shard  string          `json:"shard,omitempty"`
	Fence  tenantsql.Fence `json:"fence,omitempty"`
}

func tenantListCommand(s *settings) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "list",
		Short: "List tenants with their state",
		Long: `List the tenants by name, with the time, actor and reason of the last change.
A tenant is active or suspended; draining, leaving or arriving during a move, and
left after it; deleting or deleted; held or outdated after the restore of a shard.`,
		Example: examples("tenant list", "tenant list -o json"),
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			ctx := cmd.Context()
			if s.allShards() {
				return s.withShards(ctx, func(c *placement.Cluster) error { return s.listAllTenants(ctx, c) })
			}
			return s.withDatabase(ctx, func(db *pgxpool.Pool) error {
				rows, shard, err := s.readTenants(ctx, db)
				if shard != s.shard && err == nil {
					printf(s.errOut, "This is only shard %s: give all shards in %s or --shard-url.\n", shard, shardsVariable)
				}
				return printResult(s, rows, err, printTenants)
			})
		},
	}
	s.addOutputFlag(cmd)
	return cmd
}

func (s *settings) readTenants(ctx context.Context, db *pgxpool.Pool) (rows []tenantRow, shard string, err error) {
	if shard, err = placement.NameOf(ctx, db, s.schema); err != nil {
		return nil, "", s.addRemedy(err)
	}
	rows = []tenantRow{}
	for r, err := range (tenantsql.Table{DB: db, Schema: s.schema}).All(ctx) {
		if err != nil {
			return nil, "", s.addRemedy(err)
		}
		rows = append(rows, tenantRow{r.Name, r.State, r.Since, r.Actor, r.Reason, shard, r.Fence})
	}
	return rows, shard, nil
}

// listAllTenants prints the tenants of the shards that answer, and returns an error for the others.
func (s *settings) listAllTenants(ctx context.Context, c *placement.Cluster) error {
	ctx, cancel := context.WithTimeout(ctx, shardTimeout)
	defer cancel()
	var mu sync.Mutex
	all := []tenantRow{}
	err := c.Each(func(shard string) error {
		if err := c.Verify(ctx, shard); err != nil {
			return err
		}
		rows, _, err := s.readTenants(ctx, c.Pools[shard])
		mu.Lock()
		defer mu.Unlock()
		all = append(all, rows...)
		return placement.Blame(shard, err)
	})
	if err == nil {
		var missing []string
		if missing, err = c.Missing(ctx); len(missing) > 0 {
			err = fmt.Errorf("the tenants of shards %q are not listed: give their URLs too", missing)
		}
	}
	slices.SortFunc(all, func(a, b tenantRow) int { return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.Shard, b.Shard)) })
	return errors.Join(printResult(s, all, nil, printTenants), err)
}

func printTenants(out io.Writer, rows []tenantRow, now time.Time) error {
	w := newTable(out, "TENANT", "STATE", "SHARD", "SINCE", "ACTOR", "REASON")
	for _, r := range rows {
		printf(w, "%s\t%s\t%s\t%s\t%s\t%s\n", r.Name, cmp.Or(string(r.Fence), string(r.State)), orDash(r.Shard), formatAge(r.Since, now), sanitize(orDash(r.Actor), 60), sanitize(orDash(r.Reason), 200))
	}
	return w.Flush()
}

const tenantExitCodes = "\n\nExit codes: 0 done, 1 failed, 2 refused."

func tenantAddCommand(s *settings) *cobra.Command {
	var force bool
	cmd := &cobra.Command{
		Use:   "add TENANT",
		Short: "Add a tenant",
		Long: `Add a tenant, which every process serves at once. Adding an active tenant again
does nothing. A name has up to 64 ASCII letters, digits, "-", "_" and ".". It
outlasts a deletion, so use an ID rather than a customer's name.

With shards, --shard says where to add it. The command refuses a tenant that has
moved, and that a restore has lost since. --force adds it without its history.` + tenantExitCodes,
		Example: examples("tenant add acme", "tenant add acme --shard s2"),
		Args:    namedArgs("TENANT"),
		RunE: func(cmd *cobra.Command, args []string) error {
			ctx := cmd.Context()
			if s.allShards() {
				return s.shardMissing()
			}
			return s.changeTenant(ctx, args[0], func(t tenantsql.Table) error {
				if len(s.shards) == 0 {
					return t.Add(ctx, args[0])
				}
				return s.withShards(ctx, func(c *placement.Cluster) error {
					if force {
						return c.AddLost(ctx, args[0], s.shard)
					}
					return c.Add(ctx, args[0], s.shard)
				})
			})
		},
	}
	cmd.Flags().BoolVar(&force, "force", false, "start a tenant empty whose data a restore has lost")
	s.addOutputFlag(cmd)
	return cmd
}

func tenantStateCommand(s *settings, verb, short, long string, change func(tenantsql.Table, context.Context, string, string, string) error) *cobra.Command {
	var act actionFlags
	cmd := &cobra.Command{
		Use: verb + " TENANT --reason WHY", Short: short, Long: long + tenantExitCodes,
		Example: examples("tenant " + verb + ` acme --reason "ticket 812"`),
		Args:    namedArgs("TENANT"),
		RunE: func(cmd *cobra.Command, args []string) error {
			if act.reason == "" {
				return errors.New(reasonMissing)
			}
			s.require(browse.TenantNames, args[0])
			return s.changeTenant(cmd.Context(), args[0], func(t tenantsql.Table) error {
				return change(t, cmd.Context(), args[0], act.options().Actor, act.reason)
			})
		},
	}
	act.addAuditFlags(cmd, true)
	s.addOutputFlag(cmd)
	return cmd
}

// changeTenant calls change, and prints the tenant's state afterwards.
func (s *settings) changeTenant(ctx context.Context, name string, change func(tenantsql.Table) error) error {
	return s.withDatabase(ctx, func(db *pgxpool.Pool) error {
		table := tenantsql.Table{DB: db, Schema: s.schema}
		if err := change(table); err != nil {
			return s.addRemedy(err)
		}
		r, err := table.Get(ctx, name)
		return printResult(s, tenantRow{r.Name, r.State, r.Since, r.Actor, r.Reason, s.shard, r.Fence}, err, func(out io.Writer, r tenantRow, _ time.Time) error {
			return printf(out, "tenant %s is %s\n", r.Name, r.State)
		})
	})
}

// refusesTenant reports whether err means that the state of a tenant, or a store without tenants, forbids an action.
func refusesTenant(err error) bool {
	return slices.ContainsFunc([]error{tenantsql.ErrDisabled, eventstore.ErrUnknownTenant, eventstore.ErrTenantSuspended, eventstore.ErrTenantMoved, placement.ErrLost},
		func(refusal error) bool { return errors.Is(err, refusal) })
}
