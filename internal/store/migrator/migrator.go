// Package migrator parses, applies and records the migrations of a store.
package migrator

import (
	"context"
	"fmt"
	"hash/fnv"
	"io/fs"
	"regexp"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// Settings are the values of the placeholders in a migration.
type Settings struct {
	Schema     string
	Partitions int
	RangeSize  int64
}

// Migration is one numbered file. Files are never edited after a release; a change is a new file.
type Migration struct {
	version int
	Name    string
	sql     string
	serves  int // the oldest schema version whose programs still work after this migration
}

// servesPattern matches the line that declares a migration compatible with older programs, which can then keep running
// and restart during a rolling deployment. Without that line, a migration requires its own release or a newer one.
// It is refused while a process lives that it does not serve.
// servesPattern starts with a line break instead of ^, because only a literal prefix is searched for quickly.
var servesPattern = regexp.MustCompile(`(?m)\n-- Serves programs from version (\d+) on\.$`)

// Parse reads the files in the directory "migrations". It panics on a malformed file, which is a build error.
func Parse(files fs.FS) []Migration {
	names, _ := fs.Glob(files, "migrations/*.sql") // the pattern is valid
	list := make([]Migration, 0, len(names))
	for i, name := range names {
		text, err := fs.ReadFile(files, name)
		if err != nil {
			panic(err)
		}
		base := strings.TrimSuffix(strings.TrimPrefix(name, "migrations/"), ".sql")
		number, _, _ := strings.Cut(base, "_")
		version, err := strconv.Atoi(number)
		if err != nil || version != i+1 {
			panic(fmt.Errorf("postgres: migration %q is not number %d", name, i+1))
		}
		m := Migration{version, base, string(text), version}
		if line := servesPattern.FindStringSubmatch("\n" + m.sql); line != nil {
			if m.serves, err = strconv.Atoi(line[1]); err != nil || m.serves < 1 || m.serves > version {
				panic(fmt.Errorf("postgres: migration %q: %q must name a version between 1 and its own", name, line[0][1:]))
			}
		}
		list = append(list, m)
	}
	return list
}

// script returns the statements that make the migration's changes and record it.
func (m Migration) script(cfg Settings) string {
	sql := strings.ReplaceAll(m.sql, "{partitions}", strconv.Itoa(cfg.Partitions))
	sql = Expand(strings.ReplaceAll(sql, "{range_size}", strconv.FormatInt(cfg.RangeSize, 10)), cfg.Schema)
	return fmt.Sprintf("\n-- %s\n%s\nINSERT INTO %s.migrations (version, name, serves) VALUES (%d, '%s', %d);\n",
		m.Name, sql, pgsql.Quote(cfg.Schema), m.version, m.Name, m.serves)
}

// Version returns the number of the last migration applied, or 0. It uses two statements, because the second can be
// planned only if the table exists.
func Version(ctx context.Context, q pgsql.DB, schema string) (int, error) {
	var exists bool
	if err := q.QueryRow(ctx, migrationsExistSQL, pgx.QueryExecModeExec, schema).Scan(&exists); err != nil {
		return 0, fmt.Errorf("postgres: read schema version: %w", err)
	}
	if !exists {
		return 0, nil
	}
	var version int
	if err := q.QueryRow(ctx, Expand(versionSQL, schema), pgx.QueryExecModeExec).Scan(&version); err != nil {
		return 0, fmt.Errorf("postgres: read schema version: %w", err)
	}
	return version, nil
}

// OldestServed returns the oldest version whose programs work with all migrations of list.
func OldestServed(list []Migration) int {
	oldest := 0
	for _, m := range list {
		oldest = max(oldest, m.serves)
	}
	return oldest
}

// Serves returns the oldest version whose programs work with all migrations after the given version.
func Serves(ctx context.Context, q pgsql.DB, schema string, after int) (oldest int, err error) {
	if err := q.QueryRow(ctx, Expand(servesSQL, schema), pgx.QueryExecModeExec, after).Scan(&oldest); err != nil {
		return 0, fmt.Errorf("postgres: read schema version: %w", err)
	}
	return oldest, nil
}

// Expand replaces {schema} with the quoted schema name, and {tag} with a hash of the name.
func Expand(sql, schema string) string {
	h := fnv.New32a()
	h.Write([]byte(schema))
	return pgsql.Expand(strings.ReplaceAll(sql, "{tag}", fmt.Sprintf("%08x", h.Sum32())), schema)
}

const (
	migrationsExistSQL = `
SELECT EXISTS (SELECT FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
                WHERE n.nspname = $1 AND c.relname = 'migrations')`

	servesSQL = `SELECT max(serves) FROM {schema}.migrations WHERE version > $1`

	versionSQL = `SELECT coalesce(max(version), 0) FROM {schema}.migrations`
)
