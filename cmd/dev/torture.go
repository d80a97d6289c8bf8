package main

import (
	"context"
	"fmt"
	"slices"

	"github.com/spf13/cobra"
)

func (d *dev) tortureCommand() *cobra.Command {
	return d.withServerFlag(&cobra.Command{
		Use:   "torture [-- ARGS]",
		Short: "Run all tests, crash suites included, with the race detector; ARGS go to go test",
		Long: `Run all tests, crash suites included, with the race detector. ARGS and the server
are as for "dev test". Tests run at 10 % of their full size; FULL=1 runs them at
full size.`,
		RunE: func(cmd *cobra.Command, args []string) error {
			return d.torture(cmd.Context(), args)
		},
	})
}

func (d *dev) torture(ctx context.Context, args []string) error {
	race, why := canUseRaceDetector(ctx)
	err := d.withTestServer(ctx, func(env []string) error {
		env, args := withFastBuild(env, slices.Concat(longFlags, args))
		return d.runTests(ctx, env, testArgs(race, packageTimeout, args))
	})
	if !race {
		fmt.Fprintln(d.out, "NOTE: the tests ran WITHOUT the race detector:", why)
	}
	return err
}
