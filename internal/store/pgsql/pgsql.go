// Package pgsql holds the schema names, error codes and connection handling that Daybook's PostgreSQL packages share.
//
// Statements run in the query mode of the application's pool. In the modes exec and simple_protocol, pgx encodes an
// argument by its Go type alone. Pass UUID arrays as []pgtype.UUID or []string, and JSON as a string. The QueryRow
// callback of a batch must call Scan.
package pgsql

import (
	"cmp"
	"context"
	"fmt"
	"hash/fnv"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
)

// DB is a pool, a connection or a transaction.
type DB interface {
	Exec(ctx context.Context, sql string, args ...any) (pgconn.CommandTag, error)
	Query(ctx context.Context, sql string, args ...any) (pgx.Rows, error)
	QueryRow(ctx context.Context, sql string, args ...any) pgx.Row
	SendBatch(ctx context.Context, b *pgx.Batch) pgx.BatchResults
}

// Conn is a pool or a connection.
type Conn interface {
	DB
	BeginTx(ctx context.Context, options pgx.TxOptions) (pgx.Tx, error)
}

// NotNull returns s, or an empty slice in place of nil, which pgx would send as NULL.
func NotNull[T any](s []T) []T {
	if s == nil {
		return []T{}
	}
	return s
}

// DefaultSchema holds the store unless the application names another schema.
const DefaultSchema = "daybook"

// CheckSchema returns an error if a store cannot be installed in schema. The empty name means [DefaultSchema].
// Migrations use the name inside literals, format strings and comments, which rules out quotes, percent signs and line
// ends.
func CheckSchema(schema string) error {
	if len(schema) > 63 || !utf8.ValidString(schema) || strings.ContainsFunc(schema, unicode.IsControl) ||
		strings.ContainsAny(schema, `'"\{}$%`) || strings.HasPrefix(schema, "pg_") || schema == "information_schema" {
		return fmt.Errorf("%q is not a usable schema name: use at most 63 bytes without quotes, "+
			"backslash, braces, dollar, percent, control characters and the prefix pg_", schema)
	}
	return nil
}

// Expand replaces {schema} in sql with the quoted schema. The empty name means [DefaultSchema].
func Expand(sql, schema string) string {
	return strings.ReplaceAll(sql, "{schema}", Quote(cmp.Or(schema, DefaultSchema)))
}

// Quote returns a quoted identifier. Several parts form a qualified name.
func Quote(parts ...string) string { return pgx.Identifier(parts).Sanitize() }

// LockKey returns the advisory lock key of name. It must not change: different releases share these locks.
func LockKey(name string) int64 {
	h := fnv.New64a()
	h.Write([]byte(name))
	return int64(h.Sum64())
}

// MissingTable returns the first of tables that schema lacks, or "" if it has all.
func MissingTable(ctx context.Context, db DB, schema string, tables ...string) (missing string, err error) {
	err = db.QueryRow(ctx, `
SELECT coalesce((SELECT name FROM unnest($2::text[]) WITH ORDINALITY AS t(name, nth)
                  WHERE to_regclass(format('%I.%I', $1::text, name)) IS NULL ORDER BY nth LIMIT 1), '')`, schema, tables).Scan(&missing)
	return missing, err
}
