package pgsql

import "context"

// MissingTable returns the first of tables that schema lacks, or "" if it has all.
func MissingTable(ctx context.Context, db DB, schema string, tables ...string) (missing string, err error) {
	err = db.QueryRow(ctx, `
SELECT coalesce((SELECT name FROM unnest($2::text[]) WITH ORDINALITY AS t(name, nth)
                  WHERE to_regclass(format('%I.%I', $1::text, name)) IS NULL ORDER BY nth LIMIT 1), '')`, schema, tables).Scan(&missing)
	return missing, err
}
