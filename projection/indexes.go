package projection

import (
	"context"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/pg/pgsql"
)

// ensureIndexes creates a view's missing indexes. It marks them with a comment, to distinguish them from manually
// created indexes, which a switch copies. Undeclared expression indexes are created only on an empty table, because
// building an index blocks writes.
func (d *definition) ensureIndexes(ctx context.Context, tx pgx.Tx) error {
	if d.table == nil {
		return nil
	}
	lists, extra, err := d.table.IndexColumns(d.indexes)
	if err != nil {
		return err
	}
	for i, list := range slices.Concat(lists, extra) {
		name := fmt.Sprintf("%.46s_%016x", d.table.Name, uint64(pgsql.LockKey(d.table.Name+list)))
		qualified := pgsql.Quote(d.table.Schema, name)
		var missing bool // IF NOT EXISTS would lock the table first
		err := tx.QueryRow(ctx, `SELECT to_regclass($1) IS NULL AND ($2 OR (
			SELECT pg_has_role(relowner, 'USAGE') AND pg_relation_size(oid) = 0 FROM pg_class WHERE oid = $3::text::regclass))`, qualified, i < len(lists), d.table.Quoted).Scan(&missing)
		if err == nil && missing {
			_, err = tx.Exec(ctx, fmt.Sprintf("CREATE INDEX %s ON %s (%s); COMMENT ON INDEX %s IS 'daybook'", pgsql.Quote(name), d.table.Quoted, list, qualified))
		}
		if err != nil {
			return fmt.Errorf("create the index on (%s): %w", list, err)
		}
	}
	return nil
}
