// Command daybook installs and inspects the store in a PostgreSQL database.
//
// The database is the one that --database or DAYBOOK_DATABASE_URL names, else the development server that
// `go run ./cmd/dev run` keeps on this machine. What cannot be undone (epoch keep, epoch new) and what changes dead letters,
// sagas or projections never falls back to that.
package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/signal"
	"strconv"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/spf13/cobra"

	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/backoff"
	"github.com/daybook-go/daybook/internal/pg/pgsql"
	"github.com/daybook-go/daybook/internal/testkit/pgserver"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	s := &settings{in: os.Stdin, out: os.Stdout, errOut: os.Stderr, terminal: onTerminal, find: pgserver.ForRun}
	if err := command(s).ExecuteContext(ctx); err != nil {
		printError(os.Stderr, err)
		os.Exit(exitCode(err))
	}
}

// settings are what every command needs to reach the database.
type settings struct {
	url, schema string
	json        bool // the flag --json
	in          io.Reader
	out, errOut io.Writer
	// terminal reports whether somebody at in can be asked; nil for nobody.
	terminal func() bool
	// pooler is set by withDatabase when the URL leads through a connection pooler.
	pooler bool
	// sessionPooler is the flag --session-pooler.
	sessionPooler bool
	// every is how often a plan that is followed is looked at. Default 1 s.
	every time.Duration
	// find finds the database that no flag or variable names: pgserver.ForRun.
	find func(ctx context.Context, out io.Writer) (url string, release func(), err error)
}

func command(s *settings) *cobra.Command {
	root := &cobra.Command{
		Use:           "daybook",
		SilenceUsage:  true,
		SilenceErrors: true,
		PersistentPreRunE: func(cmd *cobra.Command, _ []string) error {
			if cmd.Flags().Changed("database") && s.url == "" { // as from a variable that is not set
				return errors.New("--database is empty: give a URL, or leave the flag out for the development server")
			}
			return nil
		},
	}
	root.SetOut(s.out)
	root.SetErr(s.errOut)
	root.PersistentFlags().StringVar(&s.url, "database", "", "PostgreSQL connection `URL` (default $DAYBOOK_DATABASE_URL)")
	root.PersistentFlags().StringVar(&s.schema, "schema", pgsql.DefaultSchema, "PostgreSQL schema of the store")
	root.PersistentFlags().BoolVar(&s.sessionPooler, "session-pooler", false, "the URL leads through a pooler in session mode")
	root.AddCommand(streamCommand(s), tailCommand(s), traceCommand(s), versionCommand(s), capacityCommand(s))
	root.AddCommand(migrateCommand(s), grantsCommand(s), statusCommand(s), epochCommand(s), checkCommand(s), deadletterCommand(s), sagaCommand(s),
		projectionCommand(s), forgetCommand(s), erasureCommand(s), keysCommand(s), consoleCommand(s), retireConsumerCommand(s))
	setUpHelp(root)
	return root
}

// named reports whether somebody said which database is meant.
func (s *settings) named() bool { return s.url != "" || os.Getenv(pgserver.RunVariable) != "" }

// where names the database of pool for people, without user and password.
func (s *settings) where(pool *pgxpool.Pool) string {
	text := address(pool.Config())
	if !s.named() {
		text += " (the local development server)"
	}
	return text
}

func address(cfg *pgxpool.Config) string {
	c := cfg.ConnConfig
	return net.JoinHostPort(c.Host, strconv.Itoa(int(c.Port))) + "/" + c.Database
}

// connectTimeout applies unless the URL sets connect_timeout.
const connectTimeout = 10 * time.Second

// withDatabase runs f with a pool. With change it refuses to fall back to the development server.
func (s *settings) withDatabase(ctx context.Context, change bool, f func(*pgxpool.Pool) error) error {
	if change && !s.named() {
		return errors.New("no database: give --database URL or set DAYBOOK_DATABASE_URL")
	}
	url, source := s.url, "--database"
	if url == "" {
		url, source = os.Getenv(pgserver.RunVariable), pgserver.RunVariable
	}
	if url == "" {
		found, release, err := s.find(ctx, s.errOut)
		if err != nil {
			return err
		}
		defer release()
		url = found
	}
	cfg, err := pgxpool.ParseConfig(url)
	if err != nil {
		return errors.New("the database URL cannot be read; it looks like postgres://user:password@host:5432/name") // the cause may quote the password
	}
	if cfg.ConnConfig.RuntimeParams["application_name"] == "" {
		cfg.ConnConfig.RuntimeParams["application_name"] = "daybook"
	}
	cfg.ConnConfig.ConnectTimeout = cmp.Or(cfg.ConnConfig.ConnectTimeout, connectTimeout)
	if s.pooler, err = awaitServer(ctx, cfg); s.sessionPooler {
		s.pooler = false
	}
	if failure, ok := errors.AsType[*pgconn.ConnectError](err); ok && s.named() {
		return fmt.Errorf("cannot connect to %s: %w\ncheck that PostgreSQL is running and that %s is correct", address(cfg), failure.Unwrap(), source)
	} else if err != nil {
		return err
	}
	pool, err := pgxpool.NewWithConfig(ctx, cfg)
	if err != nil {
		return err
	}
	defer pool.Close()
	return f(pool)
}

// awaitServer is [postgres.AdaptToPooler] for a server that may still be starting.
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
func (s *settings) withStore(ctx context.Context, f func(*pgxpool.Pool, *postgres.Store) error) error {
	return s.withDatabase(ctx, false, func(pool *pgxpool.Pool) error {
		store, err := postgres.New(ctx, pool, postgres.Config{Schema: s.schema, MaxConns: 2, TransactionPooler: s.pooler, SessionPooler: s.sessionPooler})
		if err != nil {
			return err
		}
		defer store.Close()
		return f(pool, store)
	})
}
