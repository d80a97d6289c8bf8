package pgsql

import (
	"cmp"
	"fmt"
	"hash/fnv"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/jackc/pgx/v5"
)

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
