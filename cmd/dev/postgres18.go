package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/spf13/cobra"

	"github.com/daybook-go/daybook/internal/testkit/pgserver"
)

const (
	// postgres18Variable names an installation of PostgreSQL 18: the directory that holds its bin directory.
	postgres18Variable = "DAYBOOK_POSTGRES18"
	postgres18Default  = "/opt/daybook-test/postgresql-18"
)

// postgres18Runs are all tests of the store, projections and the CLI, and the quick tests of App and the example ledger.
var postgres18Runs = [][]string{
	{"-run=.", "./eventstore/postgres/...", "./internal/checks/boundaries", "./internal/checks/tenants", "./projection/...", "./cmd/daybook"},
	{".", "./internal/checks/e2e", "./eventstore/privacy/...", "./examples/ledger"},
}

func (d *dev) postgres18Command() *cobra.Command {
	return &cobra.Command{
		Use:   "postgres18 [-- ARGS]",
		Short: "Run the tests of the store, projections and the CLI on PostgreSQL 18; ARGS go to go test",
		Long: `Run all tests of the store, projections and the CLI, and the quick tests of App and the
example ledger, on a throw-away PostgreSQL 18 server on 127.0.0.1. ARGS replace that
selection, as for "dev test".

` + postgres18Variable + ` names the installation. Default: ` + postgres18Default + `.`,
		RunE: func(cmd *cobra.Command, args []string) error {
			return d.postgres18(cmd.Context(), args)
		},
	}
}

func (d *dev) postgres18(ctx context.Context, args []string) (err error) {
	prefix := cmp.Or(os.Getenv(postgres18Variable), postgres18Default)
	dir := filepath.Join(prefix, "bin")
	bin, err := pgserver.BinariesIn(ctx, dir)
	if err != nil || bin.Major != 18 {
		return fmt.Errorf("dev: PostgreSQL 18 is not in %q: set %s to its directory, or install it with "+
			"`micromamba create -y -p DIRECTORY -c conda-forge postgresql=18` (%s)", prefix, postgres18Variable, micromambaHelp)
	}
	found, err := pgserver.Find(ctx, pgserver.Temporary(pgserver.Options{Binaries: bin, Dir: memoryDir()}))
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, found.Close()) }()
	fmt.Fprintln(d.out, found)
	runs := postgres18Runs
	if len(args) > 0 {
		runs = [][]string{args}
	}
	// Tests that start a server of their own, or run pg_dump, find the same version through PATH.
	path := "PATH=" + dir + string(os.PathListSeparator) + os.Getenv("PATH")
	for _, run := range runs {
		err = cmp.Or(d.quickTests(ctx, append(testEnv(found), path), run), err)
	}
	return err
}

const micromambaHelp = "get micromamba from https://mamba.readthedocs.io/en/latest/installation/micromamba-installation.html"
