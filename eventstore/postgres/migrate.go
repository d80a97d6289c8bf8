package postgres

import (
	"cmp"
	"context"
	"crypto/sha256"
	"embed"
	"encoding/hex"
	"fmt"
	"hash/fnv"
	"io/fs"
	"regexp"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/pg/pgsql"
)

//go:embed migrations/*.sql
var migrationFiles embed.FS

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
	// installation. Default 10,000,000.
	RangeSize int64
	// From is the installed schema version, so that [MigrationScript] returns only the later migrations. [Migrate]
	// reads the version from the database instead. Default 0, for a new store.
	From int
}

func (c MigrateConfig) withDefaults() (MigrateConfig, error) {
	c.Partitions = cmp.Or(c.Partitions, eventstore.DefaultPartitions)
	c.RangeSize = cmp.Or(c.RangeSize, 10_000_000)
	switch {
	case c.Partitions < 1 || c.Partitions > 4096:
		return c, fmt.Errorf("postgres: MigrateConfig.Partitions: %d is not between 1 and 4096", c.Partitions)
	case c.RangeSize < 100:
		return c, fmt.Errorf("postgres: MigrateConfig.RangeSize: %d is below 100", c.RangeSize)
	case c.From < 0 || c.From > latestVersion():
		return c, fmt.Errorf("postgres: MigrateConfig.From: %d is not between 0 and %d, the version of this release", c.From, latestVersion())
	}
	var err error
	c.Schema, err = schemaName(c.Schema)
	return c, err
}

// migration is one numbered file. Files are never edited after a release; a change is a new file.
type migration struct {
	version int
	name    string
	sql     string
	serves  int // the oldest schema version whose programs still work after this migration
}

// servesPattern matches the line that declares a migration compatible with older programs, which can then keep running
// and restart during a rolling deployment. Without that line, a migration requires its own release or a newer one.
var servesPattern = regexp.MustCompile(`(?m)^-- Serves programs from version (\d+) on\.$`)

// migrations parses the embedded files. It panics on a malformed file, which is a build error.
func migrations() []migration {
	names, _ := fs.Glob(migrationFiles, "migrations/*.sql") // the pattern is valid
	list := make([]migration, 0, len(names))
	for i, name := range names {
		text, err := migrationFiles.ReadFile(name)
		if err != nil {
			panic(err)
		}
		base := strings.TrimSuffix(strings.TrimPrefix(name, "migrations/"), ".sql")
		number, _, _ := strings.Cut(base, "_")
		version, err := strconv.Atoi(number)
		if err != nil || version != i+1 {
			panic(fmt.Errorf("postgres: migration %q is not number %d", name, i+1))
		}
		m := migration{version, base, string(text), version}
		if line := servesPattern.FindSubmatch(text); line != nil {
			if m.serves, err = strconv.Atoi(string(line[1])); err != nil || m.serves < 1 || m.serves > version {
				panic(fmt.Errorf("postgres: migration %q: %q must name a version between 1 and its own", name, line[0]))
			}
		}
		list = append(list, m)
	}
	return list
}

func latestVersion() int { return len(migrations()) }

// MigrationsHash identifies the set of migrations, so that a template database can be named after it.
func MigrationsHash() string {
	list := migrations()
	h := sha256.New()
	for _, m := range list {
		fmt.Fprintf(h, "%s\n%d\n%s", m.name, len(m.sql), m.sql)
	}
	return hex.EncodeToString(h.Sum(nil))[:16]
}

// Migrate installs the schema or upgrades it to this release. It never downgrades, and takes no lock if the schema is
// up to date. Any number of processes may call it concurrently: each migration runs in its own transaction under an
// advisory lock.
//
// Migrate needs the right to create the schema, or to create tables in it if it exists. If the application's role lacks
// that right, run `daybook migrate` with another role.
func Migrate(ctx context.Context, pool *pgxpool.Pool, cfg MigrateConfig) error {
	cfg, err := cfg.withDefaults()
	if err != nil {
		return err
	}
	list := migrations()
	if err := checkPool(ctx, pool); err != nil {
		return err
	}
	have, err := schemaVersion(ctx, pool, cfg.Schema)
	if err != nil {
		return err
	}
	if have > len(list) {
		return checkVersion(ctx, pool, cfg.Schema, have, len(list))
	}
	for _, m := range list[have:] {
		// apply checks for the migration after waiting for the lock, so it needs a snapshot from after the wait.
		readCommitted := pgx.TxOptions{IsoLevel: pgx.ReadCommitted}
		if err := pgx.BeginTxFunc(ctx, pool, readCommitted, func(tx pgx.Tx) error { return m.apply(ctx, tx, cfg) }); err != nil {
			return fmt.Errorf("postgres: migration %s: %w", m.name, err)
		}
	}
	return nil
}

func (m migration) apply(ctx context.Context, tx pgx.Tx, cfg MigrateConfig) error {
	for _, sql := range []string{migrateLockSQL, migrateSchemaSQL, migrateTableSQL, migrateServesSQL} {
		if _, err := tx.Exec(ctx, expand(sql, cfg.Schema), pgx.QueryExecModeSimpleProtocol); err != nil {
			return err
		}
	}
	var done bool
	if err := tx.QueryRow(ctx, expand(migrateDoneSQL, cfg.Schema), pgx.QueryExecModeExec, m.version).Scan(&done); err != nil || done {
		return err
	}
	if _, err := tx.Exec(ctx, m.expand(cfg), pgx.QueryExecModeSimpleProtocol); err != nil {
		return err
	}
	_, err := tx.Exec(ctx, expand(migrateRecordSQL, cfg.Schema), pgx.QueryExecModeExec, m.version, m.name, m.serves)
	return err
}

func (m migration) expand(cfg MigrateConfig) string {
	sql := strings.ReplaceAll(m.sql, "{partitions}", strconv.Itoa(cfg.Partitions))
	return expand(strings.ReplaceAll(sql, "{range_size}", strconv.FormatInt(cfg.RangeSize, 10)), cfg.Schema)
}

// MigrationScript returns all migrations after [MigrateConfig.From] as one SQL script, for teams that review and run
// DDL themselves. The script can run in one transaction. Afterwards, [Migrate] has nothing to do.
func MigrationScript(cfg MigrateConfig) (string, error) {
	cfg, err := cfg.withDefaults()
	if err != nil {
		return "", err
	}
	list := migrations()
	var b strings.Builder
	b.WriteString(expand(migrateSchemaSQL, cfg.Schema) + ";\n" + expand(migrateTableSQL, cfg.Schema) + ";\n" +
		expand(migrateServesSQL, cfg.Schema) + ";\n")
	for _, m := range list[cfg.From:] {
		fmt.Fprintf(&b, "\n-- %s\n%s\nINSERT INTO %s.migrations (version, name, serves) VALUES (%d, '%s', %d);\n",
			m.name, m.expand(cfg), pgsql.Quote(cfg.Schema), m.version, m.name, m.serves)
	}
	return b.String(), nil
}

// GrantsScript returns the SQL that grants role the privileges that a program needs at run time. They include no DDL
// rights.
func GrantsScript(schema, role string) (string, error) {
	schema, err := schemaName(schema)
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
	return strings.ReplaceAll(expand(strings.ReplaceAll(grantsSQL, "$$", tag), schema), "{role}", pgsql.Quote(role)), nil
}

// SchemaVersion returns the number of the last migration applied to schema, or 0 if there is no store. An empty schema
// means "daybook". It writes nothing.
func SchemaVersion(ctx context.Context, pool *pgxpool.Pool, schema string) (int, error) {
	schema, err := schemaName(schema)
	if err != nil {
		return 0, err
	}
	return schemaVersion(ctx, pool, schema)
}

// schemaVersion uses two statements, because the second can be planned only if the table exists.
func schemaVersion(ctx context.Context, q pgsql.DB, schema string) (int, error) {
	var exists bool
	if err := q.QueryRow(ctx, migrationsExistSQL, pgx.QueryExecModeExec, schema).Scan(&exists); err != nil {
		return 0, fmt.Errorf("postgres: read schema version: %w", err)
	}
	if !exists {
		return 0, nil
	}
	var version int
	if err := q.QueryRow(ctx, expand(versionSQL, schema), pgx.QueryExecModeExec).Scan(&version); err != nil {
		return 0, fmt.Errorf("postgres: read schema version: %w", err)
	}
	return version, nil
}

// checkVersion returns a SchemaError unless a program built for version want works with schema version have. A newer
// schema records the oldest version that it supports.
func checkVersion(ctx context.Context, q pgsql.DB, schema string, have, want int) error {
	if have > want {
		var serves int
		if err := q.QueryRow(ctx, expand(servesSQL, schema), pgx.QueryExecModeExec, want).Scan(&serves); err != nil {
			return fmt.Errorf("postgres: read schema version: %w", err)
		}
		if serves <= want {
			return nil
		}
	}
	if have != want {
		return &SchemaError{Schema: schema, Have: have, Want: want}
	}
	return nil
}

func schemaName(name string) (string, error) {
	if err := pgsql.CheckSchema(name); err != nil {
		return "", fmt.Errorf("postgres: Schema: %w", err)
	}
	return cmp.Or(name, pgsql.DefaultSchema), nil
}

// expand replaces {schema} with the quoted schema name, and {tag} with a hash of the name.
func expand(sql, schema string) string {
	h := fnv.New32a()
	h.Write([]byte(schema))
	return pgsql.Expand(strings.ReplaceAll(sql, "{tag}", fmt.Sprintf("%08x", h.Sum32())), schema)
}

const (
	migrateLockSQL = `SELECT pg_advisory_xact_lock(hashtextextended('daybook migrate {tag}', 0))`

	// The schema is looked up first: a role that may create tables in it need not have the right to create schemas.
	migrateSchemaSQL = `
DO $$ BEGIN
  IF to_regnamespace('{schema}') IS NULL THEN
    CREATE SCHEMA {schema};
  END IF;
END $$`

	migrateTableSQL = `
CREATE TABLE IF NOT EXISTS {schema}.migrations (
  version    int PRIMARY KEY,
  name       text NOT NULL,
  applied_at timestamptz NOT NULL DEFAULT clock_timestamp(),
  serves     int NOT NULL DEFAULT 1
)`

	// A store created by the first release lacks this column until its next migration.
	migrateServesSQL = `ALTER TABLE {schema}.migrations ADD COLUMN IF NOT EXISTS serves int NOT NULL DEFAULT 1`

	migrateDoneSQL   = `SELECT EXISTS (SELECT FROM {schema}.migrations WHERE version = $1)`
	migrateRecordSQL = `INSERT INTO {schema}.migrations (version, name, serves) VALUES ($1, $2, $3)`

	migrationsExistSQL = `
SELECT EXISTS (SELECT FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
                WHERE n.nspname = $1 AND c.relname = 'migrations')`

	servesSQL = `SELECT max(serves) FROM {schema}.migrations WHERE version > $1`

	versionSQL = `SELECT coalesce(max(version), 0) FROM {schema}.migrations`
)
