package main

import (
	"cmp"
	"context"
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

// withServerFlag adds the flag --postgres18 to a command that runs tests.
func (d *dev) withServerFlag(cmd *cobra.Command) *cobra.Command {
	cmd.Flags().BoolVar(&d.postgres18, "postgres18", false,
		"start a throw-away PostgreSQL 18 server from the installation in "+postgres18Variable+", by default "+postgres18Default)
	return cmd
}

func (d *dev) startPostgres18(ctx context.Context) (*pgserver.Found, error) {
	prefix := cmp.Or(os.Getenv(postgres18Variable), postgres18Default)
	dir := filepath.Join(prefix, "bin")
	bin, err := pgserver.BinariesIn(ctx, dir)
	if err != nil || bin.Major != 18 {
		return nil, fmt.Errorf("dev: PostgreSQL 18 is not in %q: set %s to its directory, or install it with "+
			"`micromamba create -y -p DIRECTORY -c conda-forge postgresql=18` (%s)", prefix, postgres18Variable, micromambaHelp)
	}
	// Tests that start a server of their own, or run pg_dump, find the same version through PATH.
	d.env = append(d.env, "PATH="+dir+string(os.PathListSeparator)+os.Getenv("PATH"))
	return pgserver.Find(ctx, pgserver.Temporary(pgserver.Options{Binaries: bin, Dir: memoryDir()}))
}

const micromambaHelp = "get micromamba from https://mamba.readthedocs.io/en/latest/installation/micromamba-installation.html"
