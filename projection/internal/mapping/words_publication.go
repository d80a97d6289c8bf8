package mapping

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"
)

// CheckPublications returns an error if t could not be written once it has inherited the replica identity and the
// publications of another version's table. From PostgreSQL 18 on, a full identity includes generated columns, and the
// server refuses updates unless they are published.
func (t *Table) CheckPublications(ctx context.Context, tx pgx.Tx, schema, table string) error {
	if len(t.searched) == 0 {
		return nil
	}
	var publication string
	if err := tx.QueryRow(ctx, withoutGeneratedSQL, schema, table).Scan(&publication); err != nil || publication == "" {
		return err
	}
	return fmt.Errorf("field Search: table %s has REPLICA IDENTITY FULL, and publication %s omits generated columns, so PostgreSQL would refuse "+
		"the writes of the new version: use the default replica identity, or run ALTER PUBLICATION %[2]s SET (publish_generated_columns = stored)",
		table, publication)
}

// withoutGeneratedSQL names a publication that omits the generated columns of table $1.$2, if that has a full replica
// identity. Earlier servers lack pubgencols.
const withoutGeneratedSQL = `
SELECT coalesce(min(quote_ident(p.pubname)), '')
  FROM pg_publication p
  JOIN pg_publication_tables t USING (pubname)
  JOIN pg_namespace n ON n.nspname = t.schemaname
  JOIN pg_class c ON c.relnamespace = n.oid AND c.relname = t.tablename
 WHERE t.schemaname = $1 AND t.tablename = $2 AND c.relreplident = 'f'
   AND (p.pubupdate OR p.pubdelete) AND to_jsonb(p) ->> 'pubgencols' = 'n'`
