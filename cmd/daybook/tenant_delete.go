package main

import (
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/daybook-go/daybook/eventstore/privacy/erasure"
	"github.com/daybook-go/daybook/internal/ops/browse"
)

func tenantDeleteCommand(s *settings) *cobra.Command {
	var act actionFlags
	var w waitFlags
	cmd := withHelp(&cobra.Command{Use: "delete NAME", Short: "Delete all data of a suspended tenant for good", Args: namedArgs("NAME")},
		`Remove a suspended tenant's events, keys, unfinished work and rows in read
models, and rebuild the global read models. This cannot be undone. The
application's workers must be running. Repeat the command to resume it.

Exit codes: 0 done, 1 failed, 2 not confirmed or no such tenant, 3 the tenant is
closed but its deletion is pending, 4 done except for a remainder that --accept
does not list.`, `tenant delete acme --reason "ticket 1093"`)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if act.reason == "" {
			return errors.New("--reason is required: give a reference such as a ticket number")
		}
		s.require(browse.TenantNames, args[0])
		request := erasure.Request{Tenant: args[0], DeleteTenant: true, Actor: act.options().Actor, Reason: act.reason}
		return s.delete(cmd.Context(), request, fmt.Sprintf("Delete tenant %q and all its data permanently", args[0]), act, w)
	}
	s.addErasureFlags(cmd, &act, &w, "the deletion")
	return cmd
}
