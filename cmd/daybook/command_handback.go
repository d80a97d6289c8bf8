package main

import (
	"io"
	"time"

	"github.com/spf13/cobra"

	"github.com/daybook-go/daybook/internal/ops/commandadmin"
)

type handBackResult struct {
	Commands int `json:"commands"`
}

func commandHandBackCommand(s *settings) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "hand-back",
		Short: "Prepare the waiting commands for a rollback to release b12a9cb",
		Long: `Move the waiting commands back to the outbox, where release b12a9cb of Daybook
finds them. They keep their order, failed attempts and cancellations.

Stop the workers of this release first, and run the command as the owner of the
schema. It changes everything or nothing, and is safe to repeat.

Exit codes: 0 done, 1 failed, 2 refused because a dispatcher is running.`,
		Example: examples("command hand-back"),
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return s.withCommands(cmd.Context(), true, func(a commandadmin.Admin) error {
				copied, err := a.HandBack(cmd.Context())
				return printResult(s, handBackResult{copied}, err, func(out io.Writer, r handBackResult, _ time.Time) error {
					return printLine(out, "handed back "+pluralize(r.Commands, "command")+"; release b12a9cb can start")
				})
			})
		},
	}
	s.addOutputFlag(cmd)
	return cmd
}
