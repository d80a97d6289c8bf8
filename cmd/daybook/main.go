// Command daybook installs, inspects and operates a Daybook event store in PostgreSQL. Run "daybook --help" for the
// list of commands.
//
// The flag --database or the variable DAYBOOK_DATABASE_URL selects the database. Only "daybook dev" works without either.
package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/spf13/cobra"

	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/command/dispatch/commandadmin"
	"github.com/daybook-go/daybook/internal/ops/scheduleadmin"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/store/placement"
	"github.com/daybook-go/daybook/outbox/deadletter"
	projectionadmin "github.com/daybook-go/daybook/projection/admin"
	"github.com/daybook-go/daybook/saga/admin"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	s := &settings{in: os.Stdin, out: os.Stdout, errOut: os.Stderr, interactive: stdinIsTerminal}
	if err := rootCommand(s).ExecuteContext(ctx); err != nil {
		printError(os.Stderr, err)
		os.Exit(exitCode(err))
	}
}

// settings holds the global flags and the environment that all commands share.
type settings struct {
	url, schema string
	json        bool // set by -o json or --json
	in          io.Reader
	out, errOut io.Writer
	// interactive reports whether in is a terminal. If it is nil, no confirmation can be asked for.
	interactive func() bool
	// shards holds the URL of each shard, and shard names the selected one. Without --shard, tenant selects it.
	shards        map[string]string
	shard, tenant string
	// pooler is set by withDatabase when the URL leads through a connection pooler.
	pooler bool
	// sessionPooler is the flag --session-pooler.
	sessionPooler bool
	// reportsWaits is set by a command that finds locks itself, and so needs no notice about them.
	reportsWaits bool
	// pollInterval is the time between two reads of an awaited plan. The default is 1 s.
	pollInterval time.Duration
	// accept is the flag --accept.
	accept []string
	// required and suggested are the names that withDatabase looks up.
	required, suggested []givenName
}

func rootCommand(s *settings) *cobra.Command {
	var shardURLs []string
	root := &cobra.Command{
		Use:           "daybook",
		SilenceUsage:  true,
		SilenceErrors: true,
		PersistentPreRunE: func(cmd *cobra.Command, args []string) error {
			return cmp.Or(rejectConflicts(cmd), rejectEmptyFlags(cmd), s.readShards(cmd, args, shardURLs))
		},
	}
	root.SetOut(s.out)
	root.SetErr(s.errOut)
	root.PersistentFlags().StringVar(&s.url, "database", "", "PostgreSQL connection `URL` (default $DAYBOOK_DATABASE_URL)")
	root.PersistentFlags().StringArrayVar(&shardURLs, "shard-url", nil, "`NAME=URL` of a shard; repeat it for each (default $"+shardsVariable+")")
	root.PersistentFlags().StringVar(&s.shard, "shard", "", "work on the shard with this `NAME`")
	root.PersistentFlags().StringVar(&s.schema, "schema", pgsql.DefaultSchema, "PostgreSQL schema of the store")
	root.PersistentFlags().BoolVar(&s.sessionPooler, "session-pooler", false, "the URL leads through a pooler in session mode")
	root.AddCommand(searchCommand(s), streamCommand(s), tailCommand(s), traceCommand(s), versionCommand(s), capacityCommand(s))
	root.AddCommand(migrateCommand(s), grantsCommand(s), statusCommand(s), epochCommand(s), checkCommand(s), deadLetterCommand(s), sagaCommand(s),
		projectionCommand(s), forgetCommand(s), erasureCommand(s), keysCommand(s), consoleCommand(s), retireConsumerCommand(s))
	root.AddCommand(commandCommand(s), listingCommand(s, "event", "Find events, and list their types", eventListCommand, eventTypesCommand(s)),
		listingCommand(s, "worker", "List the application's processes and their errors", workerListCommand, workerResultsCommand(s)), exportCommand(s), importCommand(s), tagsCommand(s), tenantCommand(s), scheduleCommand(s))
	root.AddCommand(devCommand(s), resetCommand(s))
	s.addShardToErrors(root)
	watchRepeats(root)
	setUpHelp(root)
	return root
}

// withDatabase connects and calls f with the pool.
func (s *settings) withDatabase(ctx context.Context, f func(*pgxpool.Pool) error) error {
	return s.withPool(ctx, func(pool *pgxpool.Pool) error { return s.withNames(ctx, pool, f) })
}

// withPool is like withDatabase, but reads no table before it calls f.
func (s *settings) withPool(ctx context.Context, f func(*pgxpool.Pool) error) error {
	if err := s.selectShard(ctx); err != nil {
		return err
	}
	url, source, err := s.databaseURL()
	if err != nil {
		return err
	}
	cfg, err := poolConfig(url)
	if err != nil {
		return fmt.Errorf("%s: %w", source, err)
	}
	stopWatch := s.watchWaits(ctx, cfg, s.shard)
	defer stopWatch()
	if s.pooler, err = awaitServer(ctx, cfg); s.sessionPooler {
		s.pooler = false
	}
	if failure, ok := errors.AsType[*pgconn.ConnectError](err); ok {
		remedy := "check that PostgreSQL is running and that " + source + " is correct"
		if pgsql.MetLimit(err) {
			remedy = "if the application has taken all connections, " + pgsql.LimitRemedy + "; otherwise " + remedy
		}
		return fmt.Errorf("cannot connect to %s: %w\n%s", databaseAddress(cfg), failure.Unwrap(), remedy)
	} else if err != nil {
		return err
	}
	pool, err := pgxpool.NewWithConfig(ctx, cfg)
	if err != nil {
		return err
	}
	defer pool.Close()
	if s.reportsWaits {
		stopWatch()
	}
	return explainDenied(f(pool))
}

// withNames calls f if the shard and the given names exist.
func (s *settings) withNames(ctx context.Context, pool *pgxpool.Pool, f func(*pgxpool.Pool) error) error {
	if err := placement.Expect(ctx, pool, s.schema, s.shard); err != nil {
		return s.addRemedy(err)
	}
	if err := s.checkNames(ctx, pool, s.required, nil); err != nil {
		return err
	}
	err := f(pool)
	if exitCode(err) == exitRefused {
		return s.checkNames(ctx, pool, s.suggested, err)
	}
	return err
}

// awaitServer calls [postgres.AdaptToPooler], and retries until the connect timeout while the server is starting.
func awaitServer(ctx context.Context, cfg *pgxpool.Config) (pooler bool, err error) {
	const cannotConnectNow = "57P03"
	for end := time.Now().Add(cfg.ConnConfig.ConnectTimeout); ; {
		pooler, err = postgres.AdaptToPooler(ctx, cfg)
		if !pgsql.Is(err, cannotConnectNow) || time.Now().After(end) || !backoff.Sleep(ctx, 50*time.Millisecond) {
			return pooler, err
		}
	}
}

// withStore runs f with an open store and its pool.
func (s *settings) withStore(ctx context.Context, f func(*pgxpool.Pool, *pgstore.Store) error) error {
	return s.withDatabase(ctx, func(pool *pgxpool.Pool) error {
		store, err := s.openStore(ctx, pool, nil)
		if err != nil {
			return err
		}
		defer store.Close()
		return f(pool, store)
	})
}

func (s *settings) openStore(ctx context.Context, pool *pgxpool.Pool, logger *slog.Logger) (*pgstore.Store, error) {
	return pgstore.New(ctx, pool, pgstore.Config{Schema: s.schema, MaxConns: 2, TransactionPooler: s.pooler, SessionPooler: s.sessionPooler, Logger: logger})
}

// addRemedy adds the remedy to an error about a missing table.
func (s *settings) addRemedy(err error) error {
	if pgsql.IsMissing(err) {
		return fmt.Errorf("schema %q has no store, or an outdated one: check --database and --schema, or run `daybook migrate`: %w", s.schema, err)
	}
	return err
}

// explainDenied adds the remedy to an error about a missing privilege.
func explainDenied(err error) error {
	if pgsql.Is(err, pgsql.InsufficientPrivilege) {
		return fmt.Errorf("%w: apply the output of `daybook grants --role ROLE`; to migrate or set the epoch, connect as the schema's owner", err)
	}
	return err
}

// The exit codes besides 0 (success) and 1 (failure).
const (
	exitRefused     = 2   // nothing changed: a name is unknown, the action was refused, or nothing was selected
	exitPlanFailed  = 3   // the action was stopped or cancelled, or failed for some of the selection
	exitStuck       = 3   // the saga instance is stuck
	exitInterrupted = 130 // the wait was interrupted; the operation continues
)

// exitError is an error that sets the program's exit code.
type exitError struct {
	code int
	err  error
}

func (e *exitError) Error() string { return e.err.Error() }

func (e *exitError) Unwrap() error { return e.err }

// exitCode returns the program's exit code for the error of a command.
func exitCode(err error) int {
	var exit *exitError
	switch {
	case err == nil:
		return 0
	case errors.As(err, &exit):
		return exit.code
	case errors.Is(err, deadletter.ErrRefused), errors.Is(err, deadletter.ErrNotFound), errors.Is(err, projectionadmin.ErrRefused),
		errors.Is(err, commandadmin.ErrRefused), errors.Is(err, commandadmin.ErrNotFound),
		errors.Is(err, scheduleadmin.ErrRefused), errors.Is(err, scheduleadmin.ErrNotFound),
		errors.Is(err, admin.ErrOperatorRefused), errors.Is(err, admin.ErrNoInstance), errors.Is(err, admin.ErrNoPlan), refusesTenant(err):
		return exitRefused
	}
	return 1
}
