package mapping

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// EnsureIndexes creates a view's missing indexes. It marks them with a comment, to distinguish them from manually
// created indexes, which a switch copies to the new version. Building an index blocks writes, so an additional index
// for an expression or a prefix is created only with its declared index, or while the table is empty.
func (t *Table) EnsureIndexes(ctx context.Context, tx pgx.Tx, declared [][]string) error {
	indexes, err := t.Indexes(declared)
	if err != nil {
		return err
	}
	added := false // the last declared index was missing
	for _, index := range indexes {
		name := fmt.Sprintf("%.46s_%016x", t.Name, uint64(pgsql.LockKey(t.Name+index.Columns)))
		qualified := pgsql.Quote(t.Schema, name)
		var missing bool // IF NOT EXISTS would lock the table first
		err := tx.QueryRow(ctx, indexMissingSQL, qualified, index.Declared || added, t.Quoted, index.ForPrefixes).Scan(&missing)
		if err == nil && missing {
			err = t.createIndex(ctx, tx, name, index)
		}
		if err != nil {
			return fmt.Errorf("create the index on (%s): %w", index.Columns, err)
		}
		if index.Declared {
			added = missing
		}
	}
	return nil
}

func (t *Table) createIndex(ctx context.Context, tx pgx.Tx, name string, index Index) error {
	if err := pgsql.DisplaceVacuum(ctx, tx, t.Quoted); err != nil {
		return err
	}
	definition := "(" + index.Columns + ")"
	if index.inverted { // every search would read the whole list of pending entries
		definition = "USING gin " + definition + " WITH (fastupdate = off)"
	}
	_, err := tx.Exec(ctx, fmt.Sprintf("CREATE INDEX %s ON %s %s; COMMENT ON INDEX %s IS 'daybook'",
		pgsql.Quote(name), t.Quoted, definition, pgsql.Quote(t.Schema, name)))
	return err
}

// indexMissingSQL reports whether to create index $1 on table $3. Unless $2, the table must be empty. If $4, the
// database must not sort text by its bytes.
const indexMissingSQL = `
SELECT to_regclass($1) IS NULL
   AND ($2 OR (SELECT pg_has_role(relowner, 'USAGE') AND pg_relation_size(oid) = 0 FROM pg_class WHERE oid = $3::text::regclass))
   AND NOT ($4 AND (SELECT datlocprovider = 'c' AND datcollate IN ('C', 'POSIX') FROM pg_database WHERE datname = current_database()))`
