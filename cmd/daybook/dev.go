package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/spf13/cobra"

	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/store/development"
	"github.com/daybook-go/daybook/internal/testkit/pgserver"
)

const devHelp = `Find or start a local PostgreSQL server, print the URL of this module's
development database, and serve the console until interrupted.

With a program after --, also run it with DAYBOOK_DATABASE_URL set, and exit
with its exit code.

On a development database, App.Migrate follows your edits. It rebuilds views
without a new version, enforces new unique keys, starts new sagas, and retires
what is gone. It never deletes events; "daybook reset" does.

The server keeps running until "daybook dev stop". If PostgreSQL is missing, the
command tries Docker or Podman, and then the system's package manager, unless
DAYBOOK_NO_INSTALL=1 is set.

--database makes a database of your own a development database, while it has no
events. DAYBOOK_DATABASE_URL selects only one that is already for development,
because even 127.0.0.1 can be a tunnel to production.`

func devCommand(s *settings) *cobra.Command {
	var f consoleFlags
	cmd := &cobra.Command{
		Use:     "dev [-- PROGRAM ARGS...]",
		Short:   "Run a development database, the console and your program",
		Long:    devHelp,
		Example: examples("dev", "dev -- go run .", "dev --database postgres://localhost/shop -- go run ./cmd/shop"),
		Args: func(cmd *cobra.Command, args []string) error {
			if len(args) > 0 && cmd.ArgsLenAtDash() != 0 {
				return fmt.Errorf("unknown command %q for \"daybook dev\": to run a program, write -- before it, as in `daybook dev -- go run .`", args[0])
			}
			return nil
		},
		RunE: func(cmd *cobra.Command, program []string) error {
			if checkListen(f.listen, false) != nil {
				return fmt.Errorf("--listen %q is not a loopback address with a port: use one such as 127.0.0.1:8420, or `daybook console` with a password", f.listen)
			}
			f.anyPort = !cmd.Flags().Changed("listen")
			return develop(cmd.Context(), *s, f, program)
		},
	}
	cmd.Flags().StringVar(&f.listen, "listen", "127.0.0.1:8420", "loopback `address` of the console; port 0 picks a free one")
	cmd.AddCommand(devURLCommand(s), devStopCommand(s), devUnmarkCommand(s))
	return cmd
}

func develop(ctx context.Context, s settings, f consoleFlags, program []string) error {
	own := s.url != "" || os.Getenv(pgserver.RunVariable) != ""
	url, err := s.prepareDevDatabase(ctx, "")
	if err != nil {
		return err
	}
	s.url = url
	if len(program) > 0 {
		child := childProgram{argv: program, url: url, in: s.in, out: s.out, errOut: s.errOut}
		child.hasTerminal = s.interactive != nil && s.interactive()
		f.beside = child.run
		s.out = s.errOut // the standard output belongs to the program
	}
	if !own { // the user's own URL may have a password that matters
		printf(s.out, "URL:      %s\n", url)
	}
	return f.open(ctx, &s, "")
}

// prepareDevDatabase returns the URL of a development database that has a store. An empty module stands for that of the
// working directory.
func (s settings) prepareDevDatabase(ctx context.Context, module string) (url string, err error) {
	if len(s.shards) > 0 {
		return "", fmt.Errorf("dev works on one database: unset %s, and run `daybook dev url --database URL` for each shard before you migrate it", shardsVariable)
	}
	inherited := s.url == "" && os.Getenv(pgserver.RunVariable) != ""
	if inherited {
		s.url = os.Getenv(pgserver.RunVariable)
	}
	if s.url == "" {
		s.url, err = createModuleDatabase(ctx, s.errOut, module)
		if err != nil {
			return "", err
		}
	}
	return s.url, s.withPool(ctx, func(pool *pgxpool.Pool) error {
		marked, err := development.IsMarked(ctx, pool)
		if err != nil {
			return err
		}
		// A variable that was left set may name a new production database, whose log is empty too. The address proves
		// nothing: tunnels and proxies listen on 127.0.0.1 and on Unix sockets.
		if inherited && !marked {
			return &exitError{exitRefused, fmt.Errorf("%s names %s, which is not a development database: unset it to get one; if nothing is deployed there, pass that URL once with --database",
				pgserver.RunVariable, databaseAddress(pool.Config()))}
		}
		err = development.Mark(ctx, pool)
		if _, inUse := errors.AsType[*development.InUseError](err); inUse {
			return &exitError{exitRefused, err}
		} else if err != nil {
			return fmt.Errorf("mark %s as a development database: %w", databaseAddress(pool.Config()), err)
		}
		return postgres.Migrate(ctx, pool, postgres.MigrateConfig{Schema: s.schema})
	})
}

func createModuleDatabase(ctx context.Context, out io.Writer, module string) (string, error) {
	install := pgserver.SystemPackages(out, pgserver.Persistent(pgserver.PersistentOptions{}))
	server, err := pgserver.Find(ctx, append(pgserver.RunSources(), install)...)
	if err != nil {
		return "", err
	}
	defer server.Close()
	printLine(out, server)
	if module != "" {
		return pgserver.CreateDatabase(ctx, server.URL(), pgserver.DatabaseOf(module))
	}
	return pgserver.CreateDatabase(ctx, server.URL(), pgserver.ModuleDatabase(ctx))
}

func devURLCommand(s *settings) *cobra.Command {
	var module string
	var shared bool
	cmd := &cobra.Command{
		Use:   "url",
		Short: "Print the URL of the development database",
		Args:  cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			switch {
			case shared && module != "":
				return errors.New("--module and --shared name different databases: give one of them")
			case (shared || module != "") && (s.url != "" || os.Getenv(pgserver.RunVariable) != ""):
				return fmt.Errorf("--module and --shared name a database of the local server: leave out --database, and unset %s", pgserver.RunVariable)
			case shared:
				return s.printSharedURL(cmd.Context())
			}
			url, err := s.prepareDevDatabase(cmd.Context(), module)
			if err != nil {
				return err
			}
			return printLine(s.out, url)
		},
	}
	cmd.Flags().StringVar(&module, "module", "", "`PATH` of the Go module (default: that of the working directory)")
	cmd.Flags().BoolVar(&shared, "shared", false, "print the local server's default database instead")
	return withHelp(cmd, `Prepare the development database as "daybook dev" does, print its URL with the
password, and exit. Use it for a debugger, for psql, or for DAYBOOK_DATABASE_URL.

The make targets of Daybook's repository use the database of --shared. The
command neither migrates that database nor marks it for development.`, "dev url", "dev url --module example.com/shop")
}

func (s settings) printSharedURL(ctx context.Context) error {
	url, release, err := pgserver.ForRun(ctx, s.errOut)
	if err != nil {
		return err
	}
	defer release()
	return printLine(s.out, url)
}

func devStopCommand(s *settings) *cobra.Command {
	return withHelp(&cobra.Command{
		Use:   "stop",
		Short: "Stop the local server and keep its data",
		Args:  cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			ran, err := pgserver.StopForRun(cmd.Context())
			switch {
			case err != nil:
				return err
			case ran:
				return printLine(s.out, "stopped the development server; its data is kept")
			}
			return printLine(s.out, "no development server is running")
		},
	}, "Stop the server or container that \"daybook dev\" has started.\nAll modules share it.", "dev stop")
}

func devUnmarkCommand(s *settings) *cobra.Command {
	return withHelp(&cobra.Command{
		Use:   "unmark",
		Short: "Turn a development database into an ordinary one",
		Args:  cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return s.withPool(cmd.Context(), func(pool *pgxpool.Pool) error {
				if err := development.Unmark(cmd.Context(), pool); err != nil {
					return err
				}
				return printf(s.out, "%s is not a development database\n", databaseAddress(pool.Config()))
			})
		},
	}, `Remove the mark of a development database, and keep its data. App.Migrate then
applies the rules of production. The mark cannot return while there are events.`, "dev unmark --database postgres://localhost/shop")
}
