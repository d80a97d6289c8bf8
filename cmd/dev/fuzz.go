package main

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"
)

func (d *dev) fuzzCommand() *cobra.Command {
	var perTarget time.Duration
	cmd := &cobra.Command{
		Use:   "fuzz",
		Short: "Run every fuzz target for a fixed time",
		Args:  cobra.NoArgs,
		RunE:  func(cmd *cobra.Command, _ []string) error { return d.fuzz(cmd.Context(), perTarget) },
	}
	cmd.Flags().DurationVar(&perTarget, "time", 10*time.Second, "how long each target runs")
	return cmd
}

func (d *dev) fuzz(ctx context.Context, perTarget time.Duration) error {
	if perTarget <= 0 {
		return fmt.Errorf("dev: fuzz: --time %s: must be above 0", perTarget)
	}
	out, err := d.output(ctx, d.root, "go", "test", "-list", "^Fuzz", "./...")
	if err != nil {
		return fmt.Errorf("dev: fuzz: list targets: %w", err)
	}
	targets := parseFuzzTargets(out)
	if len(targets) == 0 {
		return errors.New("dev: fuzz: no fuzz targets found")
	}
	var failed []string
	for _, t := range targets {
		if ctx.Err() != nil {
			return ctx.Err()
		}
		err := d.execute(ctx, ".", nil, "go", "test", "-run=^$", "-fuzz=^"+t.name+"$", "-fuzztime="+perTarget.String(), t.pkg)
		if err != nil {
			failed = append(failed, t.name)
		}
	}
	if len(failed) > 0 {
		fmt.Fprintf(d.out, "fuzz: %d of %d targets failed: %s\n", len(failed), len(targets), strings.Join(failed, " "))
		return &exitError{1}
	}
	fmt.Fprintf(d.out, "fuzz: ok, %d targets\n", len(targets))
	return nil
}

type fuzzTarget struct{ pkg, name string }

// parseFuzzTargets parses the output of go test -list, in which each package's line follows the names of its targets.
func parseFuzzTargets(list string) []fuzzTarget {
	var targets []fuzzTarget
	var names []string
	for line := range strings.Lines(list) {
		fields := strings.Fields(line)
		switch {
		case len(fields) == 1 && strings.HasPrefix(fields[0], "Fuzz"):
			names = append(names, fields[0])
		case len(fields) >= 2 && fields[0] == "ok":
			for _, n := range names {
				targets = append(targets, fuzzTarget{fields[1], n})
			}
			names = nil
		}
	}
	return targets
}
