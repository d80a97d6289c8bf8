package main

import (
	"context"
	"errors"
	"slices"

	"github.com/spf13/cobra"
)

// govulncheck is the pinned version that go run fetches.
const govulncheck = "golang.org/x/vuln/cmd/govulncheck@v1.11.0"

func (d *dev) vulncheckCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "vulncheck [-- ARGS]",
		Short: "Look for known vulnerabilities in the code that Daybook calls; ARGS go to govulncheck",
		Long: `Run govulncheck on every module but the benchmarks. It reads the Go vulnerability
database over the network. Without a network, name a copy of the database:

  go run ./cmd/dev vulncheck -- -db file:///path/to/vulndb`,
		RunE: func(cmd *cobra.Command, args []string) error { return d.vulncheck(cmd.Context(), args) },
	}
}

func (d *dev) vulncheck(ctx context.Context, args []string) error {
	dirs, err := modules(d.root)
	// Users import nothing of the benchmarks. One of their peers needs pgx v4, whose vulnerabilities get no more fixes.
	dirs = slices.DeleteFunc(dirs, func(dir string) bool { return dir == "bench" })
	for _, dir := range dirs {
		err = errors.Join(err, d.execute(ctx, dir, nil, slices.Concat([]string{"go", "run", govulncheck}, args, []string{"./..."})...))
	}
	return err
}
