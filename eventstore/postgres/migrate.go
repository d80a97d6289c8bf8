package postgres

import (
	"cmp"
	"context"
	"embed"
	"fmt"
	"log/slog"
	"strings"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/store/migrator"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/privileges"
	inventory "github.com/daybook-go/daybook/internal/store/schema"
	"github.com/daybook-go/daybook/internal/store/session"
)

//go:embed migrations/*.sql
var migrationFiles embed.FS

// grantsSQL has the placeholder {objects} for the grants that the inventory declares.
//
//go:embed grants.sql
var grantsSQL string

// MigrateConfig configures [Migrate] and [MigrationScript]. The zero value suits most applications.
type MigrateConfig struct {
	// Schema is the PostgreSQL schema of the store. The name may have up to 63 bytes and no quotes. Default "daybook".
	Schema string
	// Partitions is the number of hash partitions, from 1 to 4096. It is fixed at installation and ignored afterwards.
	// Default 64.
	Partitions int
	// RangeSize is the number of positions in each table partition of the events and outbox tables. It is ignored after
	// installation. Default 10,000,000. At that size only, table partitions grow with the log: a new one is as large as
	// all before it, up to a billion positions.
	RangeSize int64
	// From is the installed schema version, so that [MigrationScript] returns only the later migrations. [Migrate]
	// reads the version from the database instead. Default 0, for a new store.
	From int
	// Logger receives a warning that names each session that [Migrate] has to wait for. Default slog.Default().
	Logger *slog.Logger
}

func (c MigrateConfig) withDefaults() (MigrateConfig, error) {
	c.Partitions = cmp.Or(c.Partitions, eventstore.DefaultPartitions)
	c.RangeSize = cmp.Or(c.RangeSize, 10_000_000)
	c.Logger = cmp.Or(c.Logger, slog.Default())
	switch {
	case c.Partitions < 1 || c.Partitions > 4096:
		return c, fmt.Errorf("postgres: MigrateConfig.Partitions: %d is not between 1 and 4096", c.Partitions)
	case c.RangeSize < 100:
		return c, fmt.Errorf("postgres: MigrateConfig.RangeSize: %d is below 100", c.RangeSize)
	case c.From < 0 || c.From > inventory.Version:
		return c, fmt.Errorf("postgres: MigrateConfig.From: %d is not between 0 and %d, the version of this release", c.From, inventory.Version)
	}
	var err error
	c.Schema, err = session.SchemaName(c.Schema)
	return c, err
}

func (c MigrateConfig) settings() migrator.Settings {
	return migrator.Settings{Schema: c.Schema, Partitions: c.Partitions, RangeSize: c.RangeSize}
}

// Migrate installs the schema or upgrades it to this release. It never downgrades, and takes no lock if the schema is
// up to date. Any number of processes may call it concurrently: each migration runs in its own transaction under an
// advisory lock. Migrate also restores the store's privileges if they were lost, as in `pg_restore --no-acl`.
//
// If the processes of an earlier release cannot run beside a pending migration, Migrate changes nothing while one of them
// lives. Its error names them. A process that was killed counts as alive for up to 30 seconds.
//
// Traffic continues during a migration. If another transaction holds a lock that the migration needs, as pg_dump does,
// Migrate waits for it without blocking anyone. It gives up after a minute, or at the deadline of ctx if there is one.
// The error then names the blocker, and Migrate can be called again.
//
// Migrate needs the right to create the schema, or to create tables in it if it exists. If the application's role lacks
// that right, run `daybook migrate` with another role.
func Migrate(ctx context.Context, pool *pgxpool.Pool, cfg MigrateConfig) error {
	cfg, err := cfg.withDefaults()
	if err != nil {
		return err
	}
	list := migrator.Parse(migrationFiles)
	if err := session.CheckPool(ctx, pool); err != nil {
		return err
	}
	have, err := migrator.Version(ctx, pool, cfg.Schema)
	if err != nil {
		return err
	}
	if have > len(list) {
		if serves, err := migrator.Serves(ctx, pool, cfg.Schema, len(list)); err != nil || serves <= len(list) {
			return err
		}
		return &SchemaError{Schema: cfg.Schema, Have: have, Want: len(list)}
	}
	if err := migrator.Run(ctx, pool, list[have:], cfg.settings(), cfg.Logger); err != nil {
		return err
	}
	return privileges.State(ctx, pool, cfg.Schema)
}

// MigrationScript returns all migrations after [MigrateConfig.From] as one SQL script, for teams that review and run
// DDL themselves. The script can run in one transaction, beside traffic: it waits for its locks as [Migrate] does, for
// up to a minute. It fails if the store is at another version than From, or while a process lives that must stop first.
// Afterwards, [Migrate] has nothing to do.
func MigrationScript(cfg MigrateConfig) (string, error) {
	cfg, err := cfg.withDefaults()
	if err != nil {
		return "", err
	}
	list := migrator.Parse(migrationFiles)
	return migrator.Script(list[cfg.From:], cfg.settings()) + "\n" + privileges.Script(cfg.Schema), nil
}

// GrantsScript returns the SQL that grants role the privileges that a program needs at run time. They include no DDL
// rights.
func GrantsScript(schema, role string) (string, error) {
	schema, err := session.SchemaName(schema)
	if err != nil {
		return "", err
	}
	if role == "" || strings.ContainsAny(role, "\"\x00") {
		return "", fmt.Errorf("postgres: role: %q is not a usable role name", role)
	}
	tag := "$$"
	for strings.Contains(role, tag) { // the role's name must not end the DO block
		tag = "$x" + tag[1:]
	}
	grants := strings.Replace(grantsSQL, "{objects}", inventory.WorkerGrantsSQL(), 1)
	grants = strings.ReplaceAll(migrator.Expand(strings.ReplaceAll(grants, "$$", tag), schema), "{role}", pgsql.Quote(role))
	return grants + privileges.Script(schema), nil
}
