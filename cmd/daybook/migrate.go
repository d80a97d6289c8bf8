package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/spf13/cobra"

	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/store/pgstore"
)

// indexFlags are the optional indexes that migrate builds.
type indexFlags struct{ events, correlations, erasures bool }

func migrateCommand(s *settings) *cobra.Command {
	var print bool
	var index indexFlags
	var timeout time.Duration
	var cfg postgres.MigrateConfig
	cmd := &cobra.Command{
		Use:   "migrate",
		Short: "Install or upgrade the database schema",
		Long: `Install or upgrade the database schema. It is safe to run repeatedly and from
several processes at once. Migrations only go forward; to go back, restore a
backup. It also restores the store's privileges after pg_restore --no-acl.

Traffic continues meanwhile. If a long transaction or pg_dump holds a lock that
a migration needs, migrate names it and waits for a minute, or for --timeout.
Then it gives up, and you can run it again.

The database role must be allowed to create the schema, or tables in an existing
one.`,
		Example: examples(`migrate --database postgres://localhost/shop`, `migrate --timeout 2h`, `migrate --print --from 33 > upgrade.sql`),
		Args: func(_ *cobra.Command, args []string) error {
			if len(args) > 0 {
				return fmt.Errorf("migrate: unexpected argument %q: migrations go forward only; to go back, restore a backup", args[0])
			}
			return nil
		},
		RunE: func(cmd *cobra.Command, _ []string) error {
			cfg.Schema = s.schema
			if print && index != (indexFlags{}) {
				return errors.New("migrate: indexes cannot be printed, because their SQL depends on the table partitions: omit --print")
			}
			if timeout < 0 {
				return fmt.Errorf("migrate: --timeout %s is negative: give a duration such as 10m", timeout)
			}
			if print && timeout > 0 {
				return errors.New("migrate: --timeout does not apply to --print: change the interval after `deadline` in the script")
			}
			if print {
				script, err := postgres.MigrationScript(cfg)
				if err == nil {
					err = printVerbatim(s.out, script)
				}
				return err
			}
			return s.withDatabase(cmd.Context(), func(pool *pgxpool.Pool) error {
				cfg.Logger = slog.New(slog.NewTextHandler(s.errOut, nil))
				return s.migrate(cmd.Context(), pool, cfg, timeout, index)
			})
		},
	}
	cmd.Flags().BoolVar(&print, "print", false, "print the SQL instead of running it")
	cmd.Flags().BoolVar(&index.events, "index-events", false, "also index events by type and category, online: faster filtered reads, slower appends")
	cmd.Flags().BoolVar(&index.correlations, "index-correlations", false, "also index correlation IDs: faster traces, slower appends")
	cmd.Flags().BoolVar(&index.erasures, "index-erasures", false, "also index messages and operations by tenant, if an upgrade has left that out")
	cmd.Flags().DurationVar(&timeout, "timeout", 0, "wait for locks until the migrations have taken this long (default: wait a minute for each)")
	cmd.Flags().IntVar(&cfg.From, "from", 0, "with --print: the current schema `VERSION`, or 0 for a new store")
	cmd.Flags().IntVar(&cfg.Partitions, "partitions", 0, "number of log partitions in a new store; cannot be changed later (default 64)")
	cmd.Flags().Int64Var(&cfg.RangeSize, "range-size", 0, "log positions per table partition in a new store (default 10000000, growing with the log)")
	return cmd
}

func (s *settings) migrate(ctx context.Context, pool *pgxpool.Pool, cfg postgres.MigrateConfig, timeout time.Duration, index indexFlags) error {
	before, err := pgstore.SchemaVersion(ctx, pool, s.schema)
	if err != nil {
		return err
	}
	if err := migrateWithin(ctx, pool, cfg, timeout); err != nil {
		return err
	}
	after, err := pgstore.SchemaVersion(ctx, pool, s.schema)
	if err != nil {
		return err
	}
	info, err := pgstore.ReadEpoch(ctx, pool, s.schema)
	if err != nil {
		return err
	}
	err = printf(s.out, "epoch %s, %d partitions\nschema %q %s, in %s\n",
		info.Epoch, info.Partitions, s.schema, describeMigration(before, after), databaseAddress(pool.Config()))
	build := func(wanted bool, create func(context.Context, *pgxpool.Pool, string) error, done string) {
		if err == nil && wanted {
			if err = create(ctx, pool, s.schema); err == nil {
				err = printLine(s.out, done)
			}
		}
	}
	build(index.correlations, postgres.IndexCorrelations, "events are indexed by correlation ID")
	build(index.erasures, postgres.IndexErasures, "messages and operations are indexed by tenant")
	build(index.events, postgres.IndexEvents, "events are indexed by type and category")
	return err
}

// migrateWithin applies the migrations. A timeout of 0 keeps the default limit on the wait for locks.
func migrateWithin(ctx context.Context, pool *pgxpool.Pool, cfg postgres.MigrateConfig, timeout time.Duration) error {
	if timeout == 0 {
		return postgres.Migrate(ctx, pool, cfg)
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	return postgres.Migrate(ctx, pool, cfg)
}

// describeMigration returns the message for a migration, given the schema versions before and after it.
func describeMigration(before, after int) string {
	switch {
	case before == 0:
		return fmt.Sprintf("installed, version %d", after)
	case before < after:
		return fmt.Sprintf("updated from version %d to %d", before, after)
	default:
		return fmt.Sprintf("is up to date, version %d", after)
	}
}

func grantsCommand(s *settings) *cobra.Command {
	var role string
	cmd := &cobra.Command{
		Use:   "grants --role ROLE",
		Short: "Print the SQL grants for an application's database role",
		Long: `Print the SQL that grants a role the privileges an application needs, without
DDL rights. Run it as the schema's owner. It includes USAGE on the schema
readmodels, which rebuilds need, if that schema exists by then. This command
does not connect to the database.`,
		Example: examples(`grants --role shop_app | psql shop`),
		Args:    cobra.NoArgs,
		RunE: func(*cobra.Command, []string) error {
			if role == "" {
				return errors.New("grants: --role is missing: name the application's database role")
			}
			script, err := postgres.GrantsScript(s.schema, role)
			if err == nil && s.json {
				err = printJSON(s.out, map[string]string{"sql": script})
			} else if err == nil {
				err = printVerbatim(s.out, script)
			}
			return err
		},
	}
	s.addOutputFlag(cmd)
	cmd.Flags().StringVar(&role, "role", "", "database role of the application (required)")
	return cmd
}
