package main

import (
	"io"
	"time"

	"github.com/spf13/cobra"

	"github.com/daybook-go/daybook/cmd/daybook/internal/capacity"
)

func capacityCommand(s *settings) *cobra.Command {
	return capacity.Command(func(cmd *cobra.Command, estimate func() (capacity.Estimate, error)) *cobra.Command {
		cmd.RunE = func(*cobra.Command, []string) error {
			e, err := estimate()
			return printResult(s, e, err, func(out io.Writer, e capacity.Estimate, _ time.Time) error {
				_, err := printVerbatim(out, e.Text())
				return err
			})
		}
		s.addOutputFlag(cmd)
		return cmd
	})
}
