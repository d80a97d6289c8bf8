package main

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/spf13/cobra"
)

func (d *dev) longCommand() *cobra.Command {
	var race bool
	cmd := d.withServerFlag(&cobra.Command{
		Use:   "long [-- ARGS]",
		Short: "Run every test of some packages, or of all; ARGS go to go test",
		Long: `Run every test of the packages in ARGS, long ones included. ARGS go to go test:

  go run ./cmd/dev long --race -- ./saga/... ./internal/checks/e2e

Without a package, run the tests of all packages and of the benchmarks' module.
"make integration" runs the rest.

Tests run at 10 % of their full size; FULL=1 runs them at full size. The server
is as for "dev test".`,
		RunE: func(cmd *cobra.Command, args []string) error {
			return d.long(cmd.Context(), race, args)
		},
	})
	cmd.Flags().BoolVar(&race, "race", false, "use the race detector")
	return cmd
}

// longFlags let six tests run at once. Most have several busy processes, so more would only starve each other.
var longFlags = []string{"-p=3", "-parallel=2"}

func (d *dev) long(ctx context.Context, race bool, args []string) error {
	if race {
		if ok, why := canUseRaceDetector(ctx); !ok {
			return fmt.Errorf("dev: the race detector cannot run: %s", why)
		}
	}
	return d.withTestServer(ctx, func(env []string) error {
		env, flags := withFastBuild(env, slices.Concat(longFlags, args))
		err := d.runTests(ctx, env, testArgs(race, packageTimeout, flags))
		if namesPackage(args) {
			return err
		}
		return errors.Join(err, d.executeTests(ctx, "bench", env, testArgs(race, packageTimeout, flags)))
	})
}
