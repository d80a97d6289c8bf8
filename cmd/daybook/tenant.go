package main

import (
	"context"
	"errors"
	"io"
	"slices"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/spf13/cobra"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/ops/storenames"
	"github.com/daybook-go/daybook/internal/pg/tenantsql"
)

var tenantSubcommands []func(*settings) *cobra.Command

// addTenantCommand adds a subcommand to "tenant".
func addTenantCommand(f func(*settings) *cobra.Command) bool {
	tenantSubcommands = append(tenantSubcommands, f)
	return true
}

func tenantCommand(s *settings) *cobra.Command {
	cmd := listingCommand(s, "tenant", "Add, list, suspend, export and delete tenants", tenantListCommand, tenantAddCommand(s),
		tenantStateCommand(s, "suspend", "Stop serving a tenant", `Stop serving a tenant. Once the command has returned, the tenant's commands, loads
and reads fail in every process. Its queued work waits, and its data stays.`, tenantsql.Table.Suspend),
		tenantStateCommand(s, "resume", "Serve a suspended tenant again", "Serve a suspended tenant again. Its queued work continues.", tenantsql.Table.Resume))
	for _, f := range tenantSubcommands {
		cmd.AddCommand(f(s))
	}
	return cmd
}

// tenantRow is a tenant in the output.
type tenantRow struct {
	Name   string        `json:"name"`
	State  tenancy.State `json:"state"`
	Since  time.Time     `json:"since"`
	Actor  string        `json:"actor"`
	Reason string        `json:"reason"`
	Shard  string        `json:"shard,omitempty"`
}

func tenantListCommand(s *settings) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "list",
		Short: "List tenants with their state",
		Long: `List the tenants by name, with the time, actor and reason of the last change.
A tenant is active or suspended; draining, leaving or arriving during a move, and
left after it; deleting or deleted.`,
		Example: examples("tenant list", "tenant list -o json"),
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return s.withDatabase(cmd.Context(), false, func(db *pgxpool.Pool) error {
				rows := []tenantRow{}
				for r, err := range (tenantsql.Table{DB: db, Schema: s.schema}).All(cmd.Context()) {
					if err != nil {
						return s.addRemedy(err)
					}
					rows = append(rows, tenantRow{r.Name, r.State, r.Since, r.Actor, r.Reason, ""})
				}
				return printResult(s, rows, nil, printTenants)
			})
		},
	}
	s.addOutputFlag(cmd)
	return cmd
}

func printTenants(out io.Writer, rows []tenantRow, now time.Time) error {
	w := newTable(out, "TENANT", "STATE", "SINCE", "ACTOR", "REASON")
	for _, r := range rows {
		printf(w, "%s\t%s\t%s\t%s\t%s\n", r.Name, r.State, formatAge(r.Since, now), sanitize(orDash(r.Actor), 60), sanitize(orDash(r.Reason), 200))
	}
	return w.Flush()
}

const tenantExitCodes = "\n\nExit codes: 0 done, 1 failed, 2 refused."

func tenantAddCommand(s *settings) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "add TENANT",
		Short: "Add a tenant",
		Long: `Add a tenant, which every process serves at once. Adding an active tenant again
does nothing. A name has up to 64 ASCII letters, digits, "-", "_" and ".". It
outlasts a deletion, so use an ID rather than a customer's name.` + tenantExitCodes,
		Example: examples("tenant add acme"),
		Args:    namedArgs("TENANT"),
		RunE: func(cmd *cobra.Command, args []string) error {
			return s.changeTenant(cmd.Context(), args[0], func(t tenantsql.Table) error { return t.Add(cmd.Context(), args[0]) })
		},
	}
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
			s.require(storenames.Tenant, args[0])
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
	return s.withDatabase(ctx, true, func(db *pgxpool.Pool) error {
		table := tenantsql.Table{DB: db, Schema: s.schema}
		if err := change(table); err != nil {
			return s.addRemedy(err)
		}
		r, err := table.Get(ctx, name)
		return printResult(s, tenantRow{r.Name, r.State, r.Since, r.Actor, r.Reason, ""}, err, func(out io.Writer, r tenantRow, _ time.Time) error {
			_, err := printf(out, "tenant %s is %s\n", r.Name, r.State)
			return err
		})
	})
}

// refusesTenant reports whether err means that the state of a tenant, or a store without tenants, forbids an action.
func refusesTenant(err error) bool {
	return slices.ContainsFunc([]error{tenantsql.ErrDisabled, eventstore.ErrUnknownTenant, eventstore.ErrTenantSuspended, eventstore.ErrTenantMoved},
		func(refusal error) bool { return errors.Is(err, refusal) })
}
