package main

import "github.com/spf13/cobra"

var _ = addTenantCommand(tenantExportCommand)

func tenantExportCommand(s *settings) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "export NAME [FILE]",
		Short: "Write one tenant's events to a JSON Lines file",
		Long: `Write a tenant's events in log order, then its wrapped keys and its erasures.
"daybook import" reads the file. FILE works as it does for "daybook export".

Neither "daybook forget" nor "daybook tenant delete" reaches the file: protect
it like a backup.`,
		Example: examples(`tenant export acme acme.jsonl`),
		Args:    namedArgs("NAME [FILE]"),
		RunE:    func(cmd *cobra.Command, args []string) error { return s.export(cmd.Context(), args[0], args[1:]) },
	}
	s.addOutputFlag(cmd)
	return cmd
}
