package migrator

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

const (
	// patience is how long a migration waits for its locks, unless its context has a deadline.
	patience = time.Minute
	// A long wait is divided into transactions that last from firstRound to longestRound, so that it does not hold
	// back vacuum. The first is short, so that the blocker is reported early.
	firstRound   = 500 * time.Millisecond
	longestRound = 8 * time.Second
)

// Run applies the migrations, each in a transaction of its own. It logs the sessions that it has to wait for. It applies
// none of them while a process lives that cannot run beside all.
func Run(ctx context.Context, db pgsql.Conn, list []Migration, cfg Settings, logger *slog.Logger) error {
	oldest := OldestServed(list)
	for _, m := range list {
		if err := m.run(ctx, db, oldest, cfg, logger); err != nil {
			return fmt.Errorf("postgres: migration %s: %w", m.Name, err)
		}
	}
	return nil
}

func (m Migration) run(ctx context.Context, db pgsql.Conn, oldest int, cfg Settings, logger *slog.Logger) error {
	deadline, limited := ctx.Deadline()
	if !limited {
		deadline = time.Now().Add(patience)
	}
	var blocked *pgconn.PgError
	for round := firstRound; ; round = min(2*round, longestRound) {
		err := m.apply(ctx, db, oldest, cfg, min(round, time.Until(deadline)))
		timeout, ok := errors.AsType[*pgconn.PgError](err)
		switch {
		case ok && timeout.Code == pgsql.LockNotAvailable:
			if blocked == nil || blocked.Message != timeout.Message {
				logger.Warn("daybook: a migration is waiting for a lock; traffic continues", "migration", m.Name, "blocker", timeout.Message)
			}
			blocked = timeout
		case err == nil, blocked == nil, ctx.Err() == nil:
			return err
		}
		if !backoff.Sleep(ctx, backoff.Jitter(firstRound)) {
			return fmt.Errorf("%w: %w", ctx.Err(), gaveUp(blocked))
		}
		if !limited && time.Now().After(deadline) {
			return gaveUp(blocked)
		}
	}
}

func gaveUp(blocked *pgconn.PgError) error {
	return fmt.Errorf("gave up waiting: %w: let that transaction finish, or end it, and migrate again", blocked)
}

// apply runs the migration, unless another process has run it.
func (m Migration) apply(ctx context.Context, db pgsql.Conn, oldest int, cfg Settings, wait time.Duration) error {
	// The check for the migration follows the wait for the advisory lock, so it needs a snapshot from after the wait.
	return pgsql.Transact(ctx, db, pgx.TxOptions{IsoLevel: pgx.ReadCommitted}, func(tx pgx.Tx) error {
		if _, err := tx.Exec(ctx, preambleSQL(cfg), pgx.QueryExecModeSimpleProtocol); err != nil {
			return err
		}
		var done bool
		if err := tx.QueryRow(ctx, Expand(migrateDoneSQL, cfg.Schema), pgx.QueryExecModeExec, m.version).Scan(&done); err != nil || done {
			return err
		}
		_, err := tx.Exec(ctx, upgradeSQL([]Migration{m}, oldest, cfg, wait), pgx.QueryExecModeSimpleProtocol)
		return err
	})
}

// Script returns the migrations as one SQL script. Those of an existing store are one statement, which takes all their
// locks before it changes anything.
func Script(list []Migration, cfg Settings) string {
	var b strings.Builder
	b.WriteString(preambleSQL(cfg))
	switch {
	case len(list) == 0:
	case list[0].version == 1:
		b.WriteString("DO $$ BEGIN\n" + Expand(checkVersionSQL(0), cfg.Schema) + "\nEND $$;\n")
		for _, m := range list {
			b.WriteString(m.script(cfg))
		}
	default:
		b.WriteString("\n" + upgradeSQL(list, OldestServed(list), cfg, patience) + ";\n")
	}
	return b.String()
}

func preambleSQL(cfg Settings) string { return Expand(preambleTemplate, cfg.Schema) }

const (
	// preambleTemplate lifts the role's time limits, waits for other migrators and creates the table of migrations. It
	// takes no lock on a table that is in use.
	//
	// The schema is looked up first: a role that may create tables in it need not have the right to create schemas.
	// A store of schema version 3 or less lacks the column serves.
	preambleTemplate = `DO $$ BEGIN
  PERFORM set_config(setting, '0', true) FROM unnest(ARRAY['statement_timeout', 'transaction_timeout']) setting
    WHERE current_setting(setting, true) IS NOT NULL;
END $$;
DO $$
DECLARE
  former_timeout constant text := current_setting('lock_timeout');
BEGIN
  PERFORM set_config('lock_timeout', '0', true);
  PERFORM pg_advisory_xact_lock(hashtextextended('daybook migrate {tag}', 0));
  PERFORM set_config('lock_timeout', former_timeout, true);
  IF to_regnamespace('{schema}') IS NULL THEN
    CREATE SCHEMA {schema};
  END IF;
  IF to_regclass('{schema}.migrations') IS NULL THEN
    CREATE TABLE {schema}.migrations (
      version    int PRIMARY KEY,
      name       text NOT NULL,
      applied_at timestamptz NOT NULL DEFAULT clock_timestamp(),
      serves     int NOT NULL DEFAULT 1
    );
  ELSIF NOT EXISTS (SELECT FROM pg_attribute WHERE attrelid = to_regclass('{schema}.migrations') AND attname = 'serves') THEN
    ALTER TABLE {schema}.migrations ADD COLUMN serves int NOT NULL DEFAULT 1;
  END IF;
END $$;
`

	migrateDoneSQL = `SELECT EXISTS (SELECT FROM {schema}.migrations WHERE version = $1)`
)
